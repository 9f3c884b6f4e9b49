import type { ComponentChildren } from 'preact';
import { useEffect, useRef } from 'preact/hooks';
import { Icon } from './icon';

interface MenuProps {
  title: string;
  onOpen?: () => void;
  children: ComponentChildren;
}

/** A button with a list below it, which closes with Escape and with a click elsewhere. */
export function Menu({ title, onOpen, children }: MenuProps) {
  const details = useRef<HTMLDetailsElement>(null);
  useEffect(() => {
    const closeOutside = (event: MouseEvent) => {
      if (!details.current?.contains(event.target as Node)) details.current?.removeAttribute('open');
    };
    document.addEventListener('click', closeOutside);
    return () => document.removeEventListener('click', closeOutside);
  }, []);
  const closeWithEscape = (event: KeyboardEvent) => {
    if (event.key !== 'Escape') return;
    details.current?.removeAttribute('open');
    details.current?.querySelector('summary')?.focus();
  };
  return (
    <details
      class="menu"
      ref={details}
      onKeyDown={closeWithEscape}
      onToggle={() => details.current?.open && onOpen?.()}
    >
      <summary>
        {title}
        <Icon name="down" />
      </summary>
      <div class="items">{children}</div>
    </details>
  );
}
