// The syntax of all filter fields. docs/guides/web-ui.md describes it.
import type { Labels } from '../api/types';
import { labelName, quote, regexOf } from '../format/labels';

/** One condition of a filter. `contains` has no label. The server takes the same as `droppedFilter`. */
export type Term = [label: string, test: 'contains' | 'prefix' | 'equal' | 'regex', value: string, isNegated: boolean];

/** Whether a row with these texts and labels is shown. A label may have a value in several sets. */
export type RowFilter = (texts: (string | undefined | null)[], ...labels: Labels[]) => boolean;

/** The last quote is missing while the user types. */
const QUOTED = /"(?:[^"\\]|\\.)*"?|'(?:[^'\\]|\\.)*'?|`[^`]*`?/.source;
const BARE = /[^\s,{}]/.source;
const MATCHER = `("[^"]+"|[\\p{L}\\w.:-]+)\\s*(=~|!~|!=|=(?!=))\\s*(${QUOTED}|${BARE}*)`;
/** Two hyphens begin a flag, not a negation. */
const TERM = new RegExp(`(-(?!-))?(?:${MATCHER}|(${QUOTED}|${BARE}+))`, 'gu');

export function parseFilter(filter: string): Term[] {
  return [...filter.matchAll(TERM)].map(([, minus, name, operator, value, word]): Term => {
    if (word) return ['', 'contains', unquote(word).text, Boolean(minus)];
    const { text, isUnfinished } = unquote(value);
    const pattern = text.replace(/^\(\?i\)/, '');
    const isNegated = Boolean(minus) !== operator.startsWith('!');
    if (operator.endsWith('~') && compile(pattern)) return [unquote(name).text, 'regex', pattern, isNegated];
    return [unquote(name).text, isUnfinished ? 'prefix' : 'equal', text, isNegated];
  });
}

/** A value is unfinished before its first letter and before its last quote. */
function unquote(token: string): { text: string; isUnfinished: boolean } {
  const [, mark, inner, end] = token.match(/^(`)([^`]*)(`?)$/) ?? token.match(/^(["'])((?:\\.|.)*?)(\1?)$/s) ?? [];
  if (!mark) return { text: token, isUnfinished: !token };
  return { text: mark === '`' ? inner : inner.replace(ESCAPE, unescape), isUnfinished: !end };
}

/** Other backslashes stay, so that `"\d+"` works. */
const ESCAPE = /\\(["'\\nrt]|u[\da-f]{4})/g;

function unescape(escape: string, character: string): string {
  return character === "'" ? character : JSON.parse(`"${escape}"`);
}

function compile(pattern: string): RegExp | undefined {
  try {
    return new RegExp(`^(?:${pattern})$`, 'is');
  } catch {
    return undefined;
  }
}

/** A row must meet all terms. Case is ignored. */
export function textFilter(filter: string): RowFilter {
  const terms = parseFilter(filter).map((term) => ({ finds: finderOf(term), isNegated: term[3] }));
  return (texts, ...sets) => {
    if (!terms.length) return true;
    const text = texts.join(' ').toLowerCase();
    const labels = sets.flatMap((set) => Object.entries(set));
    return terms.every(({ finds, isNegated }) => finds(text, labels) !== isNegated);
  };
}

function finderOf([label, test, value]: Term): (text: string, labels: [string, string][]) => boolean {
  const [name, wanted] = [label.toLowerCase(), value.toLowerCase()];
  if (test === 'contains') {
    // Not a part of a label's name: `board` would find all rows with a `dashboard`.
    return (text, labels) =>
      text.includes(wanted) ||
      labels.some(([key, one]) => key.toLowerCase() === wanted || one.toLowerCase().includes(wanted));
  }
  const regex = test === 'regex' ? compile(value) : undefined;
  const accepts = (found: string) =>
    regex ? regex.test(found) : test === 'equal' ? found === wanted : found.startsWith(wanted);
  // A row without the label may have the matcher in a text, such as an expression or a URL.
  const literal = regexOf(wanted);
  const spelling = { prefix: `"?${literal}`, equal: `("${literal}"|${literal}(?![\\w.:"~-]))`, regex: `~"${literal}"` }[
    test
  ];
  const inText = new RegExp(`(?<!\\w)${regexOf(name)}=${spelling}`);
  return (text, labels) => {
    const found = labels.filter(([other]) => other.toLowerCase() === name);
    if (found.length) return found.some(([, one]) => accepts(one.toLowerCase()));
    return (test !== 'prefix' && accepts('')) || inText.test(text);
  };
}

/** The filter for rows with exactly these values. */
export function labelFilter(labels: Labels): string {
  return Object.entries(labels)
    .map(([name, value]) => `${labelName(name)}=${quote(value)}`)
    .join(' ');
}
