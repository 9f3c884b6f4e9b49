import { useEffect, useRef } from 'preact/hooks';
import { navigate } from './address';
import { AREAS } from './areas';

const TYPING = 'input, textarea, select, [contenteditable=true]';

/** Whether a key is typed into a field, or belongs to the browser. */
export function isTyping(event: KeyboardEvent): boolean {
  const target = event.target as Element;
  return event.ctrlKey || event.metaKey || event.altKey || target.closest(TYPING) !== null;
}

/** The shortcuts that work on every page. */
export function useShortcuts(toggleHelp: () => void): void {
  const previous = useRef('');
  useEffect(() => {
    const handle = (event: KeyboardEvent) => {
      if (isTyping(event)) {
        if (event.key === 'Escape') (event.target as HTMLElement).blur();
        return;
      }
      if (event.key === '/') {
        document.querySelector<HTMLElement>('.cm-content, [data-shortcut="/"]')?.focus();
        event.preventDefault();
      } else if (event.key === '?') {
        toggleHelp();
      } else if (previous.current === 'g') {
        const area = AREAS.find(({ shortcut }) => shortcut === event.key);
        if (area) navigate(area.id);
      }
      previous.current = event.key;
    };
    document.addEventListener('keydown', handle);
    return () => document.removeEventListener('keydown', handle);
  }, [toggleHelp]);
}

const SHORTCUTS: [keys: string[], meaning: string][] = [
  [['/'], 'Go to the expression or the filter'],
  [['Enter'], 'Run the expression'],
  [['Shift Enter'], 'New line'],
  [['↑', '↓'], 'Earlier expressions, at the edge of the field'],
  [['Esc'], 'Leave the field'],
  [['[', ']'], 'Half a range back, forward'],
  [['−', '+'], 'Shorter, longer range'],
  [['↑', '↓', 'Enter', 'Space'], 'In a table: move, open a row, select a series'],
  [['g', AREAS.map(({ shortcut }) => shortcut).join(' ')], AREAS.map(({ title }) => title).join(', ')],
  [['?'], 'This list'],
];

export function KeyboardHelp({ onClose }: { onClose: () => void }) {
  const dialog = useRef<HTMLDialogElement>(null);
  useEffect(() => dialog.current?.showModal(), []);
  return (
    <dialog
      class="keyboard-help"
      ref={dialog}
      onClose={onClose}
      onClick={(event) => event.target === event.currentTarget && onClose()}
    >
      <h2>Keyboard</h2>
      <dl>
        {SHORTCUTS.map(([keys, meaning]) => (
          <>
            <dt>
              {keys.map((key) => (
                <kbd key={key}>{key}</kbd>
              ))}
            </dt>
            <dd>{meaning}</dd>
          </>
        ))}
      </dl>
      <button onClick={onClose}>Close</button>
    </dialog>
  );
}
