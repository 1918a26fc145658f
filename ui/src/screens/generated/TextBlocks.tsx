import { Plus } from "lucide";
import { Button, TextArea } from "../../components";

interface TextBlocksProps {
  label: string;
  hint: string;
  required: boolean;
  /** What one item is called. */
  noun: string;
  items: string[];
  onChange: (items: string[]) => void;
}

/** A list whose items may span lines, with a text area for each. An item that is left empty is not saved. */
export function TextBlocks({ label, hint, required, noun, onChange, ...props }: TextBlocksProps) {
  const items = props.items.length ? props.items : [""];
  return (
    <div class="field">
      {items.map((item, index) => (
        <TextArea
          key={index}
          mono
          label={index ? `${label} (${index + 1})` : label}
          hint={index ? "Leave empty to remove." : hint}
          required={required && !items.some(Boolean)}
          rows={Math.min(10, Math.max(3, item.split("\n").length))}
          value={item}
          onChange={(text) => onChange(items.with(index, text))}
        />
      ))}
      {items.at(-1) && (
        <div>
          <Button small icon={Plus} onClick={() => onChange([...items, ""])}>
            Add another {noun}
          </Button>
        </div>
      )}
    </div>
  );
}
