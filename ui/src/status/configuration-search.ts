import { textFilter } from '../components/text-filter';

export interface Line {
  /** From 1. */
  number: number;
  text: string;
  isHit: boolean;
}

const ITEM = /^\s*- /;
const SETTING = /^[\s-]*([\w.]+): ["']?(.*?)["']?$/;

/** The lines of a YAML file that match the filter `search`, below the lines that they belong to. All lines without a search. */
export function findLines(lines: string[], search: string): Line[] {
  const wanted = search.trim();
  const matches = textFilter(search);
  const hits = new Set<number>();
  const parents = new Set<number>();
  lines.forEach((line, index) => {
    const [, key, value] = line.match(SETTING) ?? [];
    if (!wanted || !matches([line], key ? { [key]: value } : {})) return;
    hits.add(index);
    for (const parent of parentsOf(lines, index)) parents.add(parent);
  });
  return lines
    .map((text, index) => ({ number: index + 1, text, isHit: hits.has(index) }))
    .filter((_, index) => !wanted || hits.has(index) || parents.has(index));
}

/** Where the content of a line begins; the dash of a list belongs to what stands above. */
function depthOf(line: string): number {
  return line.search(/[^ -]/);
}

function* parentsOf(lines: string[], index: number): Generator<number> {
  let depth = ITEM.test(lines[index]) ? lines[index].indexOf('-') + 1 : depthOf(lines[index]);
  for (let above = index - 1; above >= 0 && depth > 0; above--) {
    const line = lines[above];
    const isItem = ITEM.test(line);
    if (!line.trim() || depthOf(line) > depth || (depthOf(line) === depth && !isItem)) continue;
    yield above;
    depth = isItem ? line.indexOf('-') + 1 : depthOf(line);
  }
}
