import type { ComponentChildren } from 'preact';
import { Icon } from './icon';
import { useShownTone, type Tone } from './state';

interface HeadlineProps {
  tone?: Tone;
  children: ComponentChildren;
  /** The line below it. */
  more?: ComponentChildren;
}

/** The first line of a page is its answer. */
export function Headline({ tone: given, children, more }: HeadlineProps) {
  const tone = useShownTone(given);
  return (
    <header class="headline">
      {tone && (
        <span class={`state ${tone}`}>
          <Icon name={tone} />
        </span>
      )}
      <h1>{children}</h1>
      {more && <p>{more}</p>}
    </header>
  );
}
