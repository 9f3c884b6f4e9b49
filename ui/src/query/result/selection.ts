import { shortId } from '../../app/short-id';
import type { Panel } from '../panel-address';

/** The series that a person selected for the graph, by their labels. */
export interface Selection {
  /** Of those that the filter shows. */
  keys: Set<string>;
  /** Whether the others are hidden. */
  isExclusive: boolean;
  toggle: (key: string) => void;
  setExclusive: (isExclusive: boolean) => void;
  clear: () => void;
}

/** The address keeps the selection. */
export function selectionOf(
  keys: Set<string>,
  { selected, hidesOthers }: Panel,
  onPanel: (changes: Partial<Panel>) => void,
): Selection {
  return {
    keys,
    isExclusive: hidesOthers && keys.size > 0,
    setExclusive: (hidesOthers) => onPanel({ hidesOthers }),
    toggle: (key) => {
      const id = shortId(key);
      onPanel({ selected: selected.includes(id) ? selected.filter((other) => other !== id) : [...selected, id] });
    },
    clear: () => onPanel({ selected: [], hidesOthers: false }),
  };
}
