import { Menu, Moon, Sun } from "lucide";
import type { ComponentChildren } from "preact";
import { useEffect, useLayoutEffect, useRef, useState } from "preact/hooks";
import icon from "../../public/icon.svg";
import { Button, Icon } from "../components";
import { useStore } from "../lib/store";
import { Link, parseProviderPage, useLocation } from "./router";
import { GROUPS, type Section } from "./section";
import { theme, toggleTheme } from "./theme";

export function Brand() {
  const logo = (
    <>
      <img src={icon} alt="" width={26} height={26} />
      <span>Holdfast</span>
    </>
  );
  if (parseProviderPage(location.pathname)) return <span class="brand">{logo}</span>;
  return (
    <Link to="/" class="brand" aria-label="Holdfast">
      {logo}
    </Link>
  );
}

export function ThemeButton() {
  const dark = useStore(theme) === "dark";
  const label = `Use the ${dark ? "light" : "dark"} theme`;
  return <Button variant="ghost" icon={dark ? Sun : Moon} label={label} onClick={toggleTheme} />;
}

interface ShellProps {
  sections: Section[];
  start?: ComponentChildren;
  end?: ComponentChildren;
  children: ComponentChildren;
}

/** The top bar and the navigation around a screen. `start` and `end` are the controls in the top bar. */
export function Shell({ sections, start, end, children }: ShellProps) {
  const { path, query } = useLocation();
  const [menuOpen, setMenuOpen] = useState(false);
  const main = useRef<HTMLElement>(null);
  useLayoutEffect(() => {
    setMenuOpen(false);
    scrollTo(0, 0);
    if (!main.current?.contains(document.activeElement)) main.current?.focus({ preventScroll: true });
  }, [path]);
  useEffect(() => {
    // A link that changes only the query can replace the view that had the focus.
    if (document.activeElement !== document.body) return;
    scrollTo(0, 0);
    main.current?.focus({ preventScroll: true });
  }, [query]);
  return (
    <div class="shell">
      <header class="topbar">
        <button type="button" class="button skip-link" onClick={() => main.current?.focus()}>
          Skip to content
        </button>
        <span class="menu-toggle">
          <Button variant="ghost" icon={Menu} label="Menu" pressed={menuOpen} onClick={() => setMenuOpen(!menuOpen)} />
        </span>
        <Brand />
        {start}
        <span class="grow" />
        <ThemeButton />
        {end}
      </header>
      <div class={menuOpen ? "sidebar open" : "sidebar"}>
        <nav aria-label="Main">
          {GROUPS.map((group) => {
            const entries = sections.filter((section) => section.group === group);
            return (
              entries.length > 0 && (
                <div key={group}>
                  <p>{group}</p>
                  {entries.map((section) => (
                    <Link
                      key={section.path}
                      to={section.path}
                      aria-current={`${path}/`.startsWith(`${section.path}/`) ? "page" : undefined}
                    >
                      <Icon icon={section.icon} />
                      {section.title}
                    </Link>
                  ))}
                </div>
              )
            );
          })}
        </nav>
      </div>
      <main ref={main} tabIndex={-1}>
        {children}
      </main>
    </div>
  );
}
