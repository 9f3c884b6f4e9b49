import { useEffect, useRef, useState } from 'preact/hooks';
import { keepingOpenRows } from './open-row';

const DELAY_MS = 80;
const SYNTAX = 'word  -word  "a phrase"  label=value  label!=value  label=~"regex"';

interface FilterFieldProps {
  name: string;
  value: string;
  onChange: (text: string) => void;
}

/** The field keeps its own text and the list follows, so that letters are never lost to a long list. */
export function FilterField({ name, value, onChange }: FilterFieldProps) {
  const [text, setText] = useState(value);
  const timer = useRef(0);
  // A text that was passed on comes back as `value`, when more may have been typed.
  const passedOn = useRef<string[]>([]);
  useEffect(() => {
    const at = passedOn.current.indexOf(value);
    passedOn.current = at < 0 ? [] : passedOn.current.slice(at + 1);
    if (at < 0) setText(value);
  }, [value]);
  // The view may change while a text waits.
  const latest = useRef(onChange);
  latest.current = onChange;
  useEffect(() => () => clearTimeout(timer.current), []);
  const passOn = (next: string) => {
    passedOn.current.push(next);
    keepingOpenRows(() => latest.current(next));
  };
  const type = (next: string) => {
    setText(next);
    clearTimeout(timer.current);
    timer.current = window.setTimeout(() => passOn(next), DELAY_MS);
  };
  return (
    <input
      class="filter"
      type="search"
      data-shortcut="/"
      placeholder={name}
      aria-label={name}
      title={SYNTAX}
      value={text}
      onInput={(event) => type(event.currentTarget.value)}
    />
  );
}
