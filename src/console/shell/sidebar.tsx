// Navigation, the command palette and the theme switch.

import {
  ArrowLeftRight,
  BookOpen,
  Braces,
  Gauge,
  Layers,
  ListTodo,
  LogOut,
  Menu,
  Search,
  Server,
  Shield,
  SunMoon,
  Users,
} from "lucide-preact";
import { useLocation } from "preact-iso/router";
import { useEffect, useState } from "preact/hooks";
import { logOut } from "../api/credentials.ts";
import { connection } from "../api/request.ts";
import { HealthBadge } from "../cluster/health.tsx";
import { href } from "../ui/location.ts";
import { Palette } from "./palette.tsx";

const sections = [
  { label: "Overview", url: href(), Icon: Gauge },
  { label: "Topics", url: href("topics"), Icon: Layers },
  { label: "Queues", url: href("queues"), Icon: ListTodo },
  { label: "Consumer groups", url: href("groups"), Icon: Users },
  { label: "Transactions", url: href("transactions"), Icon: ArrowLeftRight },
  { label: "Schemas", url: href("schemas"), Icon: Braces },
  { label: "Nodes", url: href("nodes"), Icon: Server },
  { label: "Security", url: href("security"), Icon: Shield },
];

const prefersDark = matchMedia("(prefers-color-scheme: dark)");
const { dataset } = document.documentElement;

/** Follows the system until the user picks a theme. */
export function applyTheme(): void {
  dataset["theme"] = localStorage.getItem("theme") ?? (prefersDark.matches ? "dark" : "light");
  prefersDark.onchange = applyTheme;
}

function switchTheme(): void {
  localStorage.setItem("theme", dataset["theme"] === "dark" ? "light" : "dark");
  applyTheme();
}

export function Brand() {
  return (
    <div class="brand">
      <svg viewBox="0 0 24 24" aria-hidden="true">
        <path fill="#fbbf24" d="M12 2l4 7H8z" />
        <path fill="#fb8c2c" d="M7 11h10l2.3 4H4.7z" />
        <path fill="#ef5423" d="M3.6 17h16.8l2.3 4H1.3z" />
      </svg>
      <span>Pyralog</span>
      {connection.isDev && <small>dev</small>}
    </div>
  );
}

export function Sidebar({ principal }: { readonly principal: string }) {
  const { path } = useLocation();
  const [isMenuOpen, setMenuOpen] = useState(false);
  const [isPaletteOpen, setPaletteOpen] = useState(false);
  useEffect(() => setMenuOpen(false), [path]);
  useEffect(() => {
    const onKey = (event: KeyboardEvent) => {
      if (event.key !== "k" || !(event.ctrlKey || event.metaKey)) return;
      event.preventDefault();
      setPaletteOpen(true);
    };
    addEventListener("keydown", onKey);
    return () => removeEventListener("keydown", onKey);
  }, []);
  const current = sections.findLast(({ url }) => path.startsWith(url));
  return (
    <>
      <header class="sidebar">
        <a class="skip" href="#main">
          Skip to content
        </a>
        <Brand />
        <div class="health-slot">
          <HealthBadge />
        </div>
        <button
          type="button"
          class="menu"
          aria-label="Menu"
          aria-expanded={isMenuOpen}
          onClick={() => setMenuOpen(!isMenuOpen)}
        >
          <Menu />
        </button>
        <nav aria-label="Main">
          <button type="button" class="jump" title="Go to…" onClick={() => setPaletteOpen(true)}>
            <Search /> Go to… <kbd>Ctrl K</kbd>
          </button>
          {sections.map(({ label, url, Icon }) => (
            <a href={url} title={label} aria-current={url === current?.url && "page"}>
              <Icon /> {label}
            </a>
          ))}
          <hr />
          <a href="/docs" title="API reference" target="_blank" rel="noopener">
            <BookOpen /> API reference
          </a>
          <button type="button" title="Switch theme" onClick={switchTheme}>
            <SunMoon /> Switch theme
          </button>
          {connection.authorization !== null && (
            <button type="button" title="Log out" onClick={() => void logOut()}>
              <LogOut /> Log out {principal.replace(/^User:/, "")}
            </button>
          )}
        </nav>
      </header>
      {isPaletteOpen && <Palette pages={sections} onClose={() => setPaletteOpen(false)} />}
    </>
  );
}
