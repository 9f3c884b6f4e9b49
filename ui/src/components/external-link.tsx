import type { ComponentChildren } from 'preact';

interface ExternalLinkProps {
  /** From data, so it may be anything. */
  url: string;
  class?: string;
  children?: ComponentChildren;
}

/** A link for web addresses; any other text stays a text. */
export function ExternalLink({ url, class: className, children = url }: ExternalLinkProps) {
  if (!/^https?:\/\//i.test(url)) return <bdi>{url}</bdi>;
  return (
    <a href={url} class={className} target="_blank" rel="noreferrer">
      {children}
    </a>
  );
}

/** Punctuation at the end belongs to the sentence. */
const WEB_ADDRESS = /(https?:\/\/[^\s<>"]*[^\s<>".,;:!?)\]'])/i;

/** A text whose web addresses are links. */
export function LinkedText({ text }: { text: string }) {
  return (
    <bdi>
      {text.split(WEB_ADDRESS).map((part, index) => (index % 2 ? <ExternalLink key={index} url={part} /> : part))}
    </bdi>
  );
}
