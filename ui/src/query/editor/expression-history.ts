// The expressions that were run on this device, for the chosen tenants.
import { readStored, writeStored } from '../../app/storage';
import { session } from '../../tenants/session';

const LENGTH_MAX = 100;

/** The newest first. */
export function readHistory(): string[] {
  try {
    const stored: unknown = JSON.parse(readStored(storageKey()) ?? '[]');
    return Array.isArray(stored) ? stored.filter((entry) => typeof entry === 'string') : [];
  } catch {
    return [];
  }
}

export function addToHistory(expression: string): void {
  const others = readHistory().filter((entry) => entry !== expression);
  writeStored(storageKey(), JSON.stringify([expression, ...others].slice(0, LENGTH_MAX)));
}

/** The default tenant keeps the history from before tenants were on, as it keeps the data. */
function storageKey(): string {
  const { isDefault, chosen } = session.value!;
  return isDefault ? 'history' : `history.${chosen.join('|')}`;
}
