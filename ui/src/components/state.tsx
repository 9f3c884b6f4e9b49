import type { ComponentChildren } from 'preact';
import { Icon } from './icon';

export type Tone = 'ok' | 'bad' | 'warn' | 'wait' | 'unknown' | 'none';

/** A state has a colour, a sign and a word, so that nobody has to see all of them. */
export function State({ tone, children }: { tone: Tone; children: ComponentChildren }) {
  return (
    <span class={`state ${tone}`}>
      <Icon name={tone} />
      {children}
    </span>
  );
}
