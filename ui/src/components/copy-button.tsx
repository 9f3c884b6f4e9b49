import type { ComponentChildren } from 'preact';
import { useState } from 'preact/hooks';

const CONFIRMATION_MS = 1500;

export function CopyButton({ text, children = 'Copy' }: { text: () => string; children?: ComponentChildren }) {
  const [copied, setCopied] = useState(false);
  const copy = async () => {
    if (!(await copyText(text()))) return;
    setCopied(true);
    setTimeout(() => setCopied(false), CONFIRMATION_MS);
  };
  return (
    <button class="link" onClick={copy}>
      {copied ? 'Copied' : children}
    </button>
  );
}

/** Browsers offer `navigator.clipboard` over HTTPS and on localhost only. */
async function copyText(text: string): Promise<boolean> {
  try {
    await navigator.clipboard.writeText(text);
    return true;
  } catch {
    if (copyBySelection(text)) return true;
    // The last resort, because this dialog loses line breaks.
    prompt('Copy this text:', text);
    return false;
  }
}

function copyBySelection(text: string): boolean {
  const focused = document.activeElement as HTMLElement | null;
  const field = Object.assign(document.createElement('textarea'), { value: text, readOnly: true, className: 'unseen' });
  // The class would collapse the indentation.
  field.style.cssText = 'position: fixed; white-space: pre';
  document.body.append(field);
  field.select();
  const isCopied = document.execCommand('copy');
  field.remove();
  focused?.focus();
  return isCopied;
}
