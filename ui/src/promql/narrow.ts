// Narrows the result of an expression by a label.
import type { SyntaxNode } from '@lezer/common';
import { labelName, quote } from '../format/labels';
import { flatten, isLiteral, parseParts, type Part } from './syntax';

interface Narrowing {
  expression: string;
  label: string;
  operator: '=' | '!=';
  value: string;
  /** Whether the matcher takes the place of one for the same label. */
  replaces: boolean;
}

/**
 * Keeps or drops the series of the result that have this label. The matcher goes only into the selectors from which the
 * result has the label: the other side of a join may lack it.
 */
export function narrowByLabel(expression: string, label: string, operator: '=' | '!=', value: string): string {
  const top = parseParts(expression);
  if (!top) return expression;
  // The series has come from only one side of `or`. The other side must keep its own matcher.
  const replaces = operator === '=' && !flatten(top).some(({ node }) => node.getChild('Or'));
  const narrowed = narrow(top, { expression, label, operator, value, replaces });
  return expression.slice(0, top.from) + narrowed + expression.slice(top.to);
}

function narrow(part: Part, narrowing: Narrowing): string {
  if (part.kind === 'VectorSelector') return withMatcher(part, narrowing);
  const sources = sourcesOf(part, narrowing);
  if (!sources.length) return withJoin(part, narrowing);
  // From the end, so that the places of earlier parts stay true.
  return sources.reduceRight(
    (text, source) =>
      text.slice(0, source.from - part.from) + narrow(source, narrowing) + text.slice(source.to - part.from),
    part.text,
  );
}

/** The operands that decide the label of the result. None if the part itself makes the label. */
function sourcesOf(part: Part, narrowing: Narrowing): Part[] {
  const vectors = part.parts.filter((operand) => !isScalar(operand));
  const name = nameOf(part);
  if (/^(absent|absent_over_time|info)$/.test(name)) return [];
  const target = { label_replace: 1, label_join: 1, histogram_quantiles: 1, count_values: 0 }[name];
  if (target !== undefined && unquoted(part.parts[target]?.text ?? '') === narrowing.label) return [];
  return part.kind === 'BinaryExpr' && vectors.length === 2 ? sidesOf(part, narrowing) : vectors;
}

function sidesOf({ node, parts: [left, right] }: Part, { expression, label }: Narrowing): Part[] {
  if (node.getChild('FillModifier')) return [];
  const clause = node.getChild('MatchingModifierClause');
  const [matching, included] = clause?.getChildren('GroupingLabels') ?? [];
  const lists = (labels?: SyntaxNode) =>
    ['LabelName', 'QuotedLabelName']
      .flatMap((kind) => labels?.getChildren(kind) ?? [])
      .some(({ from, to }) => unquoted(expression.slice(from, to)) === label);
  const isMatched = lists(matching) === Boolean(clause?.getChild('On'));
  if (node.getChild('Or')) return isMatched ? [left, right] : [];
  if (node.getChild('And') || node.getChild('Unless')) return [left];
  if (isMatched) return [left, right];
  const [many, one] = clause?.getChild('GroupRight') ? [right, left] : [left, right];
  return [lists(included) ? one : many];
}

function nameOf({ node, text, from }: Part): string {
  const name = node.getChild('FunctionIdentifier') ?? node.getChild('AggregateOp');
  return name ? text.slice(name.from - from, name.to - from).toLowerCase() : '';
}

function isScalar(part: Part): boolean {
  if (isLiteral(part) || /^(scalar|time|pi|start|end|step|range)$/.test(nameOf(part))) return true;
  return ['UnaryExpr', 'ParenExpr', 'BinaryExpr'].includes(part.kind) && part.parts.every(isScalar);
}

function unquoted(text: string): string {
  return text.replace(/^["'`]|["'`]$/g, '');
}

function withMatcher({ node, text, from }: Part, { expression, label, operator, value, replaces }: Narrowing): string {
  const matcher = `${labelName(label)}${operator}${quote(value)}`;
  const list = node.getChild('LabelMatchers');
  if (!list) return `${text}{${matcher}}`;
  let last: SyntaxNode | undefined;
  for (let child = list.firstChild; child; child = child.nextSibling) {
    if (child.name === 'LineComment') continue;
    const name = child.getChild('LabelName') ?? child.getChild('QuotedLabelName');
    if (replaces && name && unquoted(expression.slice(name.from, name.to)) === label) {
      return text.slice(0, child.from - from) + matcher + text.slice(child.to - from);
    }
    last = child;
  }
  const at = (last ? last.to : list.from + 1) - from;
  return text.slice(0, at) + (last ? ', ' : '') + matcher + text.slice(at);
}

/** No selector has the label, so the result is joined with one series that has it. */
function withJoin({ text }: Part, { label, operator, value }: Narrowing): string {
  const wanted = `label_replace(vector(1), ${quote(label)}, ${quote(value.split('$').join('$$'))}, "", "")`;
  return `((${text}) ${operator === '=' ? 'and' : 'unless'} on (${labelName(label)}) ${wanted})`;
}
