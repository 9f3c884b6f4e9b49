import { createContext, type ComponentChildren } from 'preact';
import { useContext } from 'preact/hooks';
import { Icon } from './icon';

export type Tone = 'ok' | 'bad' | 'warn' | 'wait' | 'unknown' | 'none';

/** Whether the page shows data that it cannot refresh. */
export const IsStale = createContext(false);

/** Old data is never green. */
export function useShownTone<T extends Tone | undefined>(tone: T): T | 'unknown' {
  return useContext(IsStale) && tone === 'ok' ? 'unknown' : tone;
}

/** A state has a colour, a sign and a word, so that nobody has to see all of them. */
export function State({ tone: given, children }: { tone: Tone; children: ComponentChildren }) {
  const tone = useShownTone(given);
  return (
    <span class={`state ${tone}`}>
      <Icon name={tone} />
      {children}
    </span>
  );
}
