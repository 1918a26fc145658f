import { type IconNode, Search } from "lucide";
import { useId, useLayoutEffect, useState } from "preact/hooks";
import { PRIVATE_INPUT } from "./Form";
import { Icon } from "./Icon";

export interface Choice {
  label: string;
  icon: IconNode;
  note?: string;
  choose: () => void;
}

interface PickerProps {
  label: string;
  text: string;
  onText: (text: string) => void;
  choices: Choice[];
  status?: string;
}

/** A search box above a list of choices, operated with the arrow keys and Enter. */
export function Picker({ label, text, onText, choices, status }: PickerProps) {
  const id = useId();
  const [wanted, setWanted] = useState(0);
  const active = Math.min(wanted, choices.length - 1);
  useLayoutEffect(() => {
    document.getElementById(`${id}-${active}`)?.scrollIntoView({ block: "nearest" });
  }, [id, active]);
  const handleKey = (event: KeyboardEvent) => {
    if (event.key === "Enter") choices[active]?.choose();
    else if (event.key === "ArrowDown") setWanted(active + 1 < choices.length ? active + 1 : 0);
    else if (event.key === "ArrowUp") setWanted(Math.max(0, active > 0 ? active - 1 : choices.length - 1));
    else return;
    event.preventDefault();
  };
  return (
    <>
      <div class="search">
        <Icon icon={Search} />
        <input
          {...PRIVATE_INPUT}
          type="text"
          role="combobox"
          aria-label={label}
          aria-expanded={choices.length > 0}
          aria-controls={id}
          aria-activedescendant={active < 0 ? undefined : `${id}-${active}`}
          placeholder={label}
          value={text}
          onKeyDown={handleKey}
          onInput={(event) => {
            setWanted(0);
            onText(event.currentTarget.value);
          }}
        />
      </div>
      <div id={id} class="picker" role="listbox" aria-label="Results" hidden={!choices.length}>
        {choices.map((choice, index) => (
          // biome-ignore lint/a11y/useKeyWithClickEvents: the search box handles the keyboard
          <div
            key={`${choice.note} ${choice.label}`}
            id={`${id}-${index}`}
            role="option"
            tabIndex={-1}
            aria-selected={index === active}
            onClick={choice.choose}
          >
            <Icon icon={choice.icon} />
            <span class="grow">{choice.label}</span>
            <span class="muted nowrap">{choice.note}</span>
          </div>
        ))}
      </div>
      <p class="field-hint" role="status">
        {status || (choices.length ? "Select with the arrow keys, and open with Enter." : "Nothing matches.")}
      </p>
    </>
  );
}
