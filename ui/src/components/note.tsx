import type { ComponentChildren } from 'preact';
import { Icon } from './icon';
import { useNarrowScreen } from './narrow-screen';
import { useShownTone, type Tone } from './state';

export function Note({ tone: given = 'none', children }: { tone?: Tone; children: ComponentChildren }) {
  const tone = useShownTone(given);
  // On a phone, a long text scrolls within its note.
  const tabIndex = useNarrowScreen() ? 0 : undefined;
  return (
    <div class={`note ${tone}`} role={tone === 'bad' ? 'alert' : 'status'}>
      <Icon name={tone} />
      <div tabIndex={tabIndex}>{children}</div>
    </div>
  );
}
