import { useMemo, useState } from 'preact/hooks';
import { address, searchOf, setParameter } from '../app/address';
import { useSelected } from '../app/observable';
import { shortId } from '../app/short-id';

/** The index of the open row or -1, and what opens a row or none. With `parameter`, the address keeps the row. */
export function useOpenRow<T>(rows: T[], keyOf: (row: T) => string, parameter?: string): [number, (row?: T) => void] {
  const [own, setOwn] = useState<string>();
  const inAddress = useSelected(address, (now) => parameter && new URLSearchParams(searchOf(now)).get(parameter));
  const id = parameter ? inAddress : own;
  const index = useMemo(() => (id ? rows.findIndex((row) => shortId(keyOf(row)) === id) : -1), [rows, id]);
  const open = (row?: T) => {
    const next = row === undefined ? undefined : shortId(keyOf(row));
    if (parameter) setParameter(parameter, next);
    else setOwn(next);
  };
  return [index, open];
}

/** Runs what writes a new address, and carries the open rows over to it. Their parameters begin with `open_`. */
export function keepingOpenRows(writeAddress: () => void): void {
  const open = [...new URLSearchParams(searchOf(address.value))].filter(([name]) => name.startsWith('open_'));
  writeAddress();
  for (const [name, id] of open) setParameter(name, id);
}
