// The parts of an expression. The server decides what is valid; the page only needs to know where things stand.
import type { SyntaxNode } from '@lezer/common';
import { parser } from '@prometheus-io/lezer-promql';
import { formatDuration } from '../format/duration';

export interface Part {
  /** The name of the node in Prometheus' grammar. */
  kind: string;
  from: number;
  to: number;
  text: string;
  parts: Part[];
  node: SyntaxNode;
}

const EXPRESSIONS = new Set([
  'AggregateExpr',
  'BinaryExpr',
  'FunctionCall',
  'MatrixSelector',
  'NumberDurationLiteral',
  'OffsetExpr',
  'ParenExpr',
  'StepInvariantExpr',
  'StringLiteral',
  'SubqueryExpr',
  'UnaryExpr',
  'VectorSelector',
]);

/** What stands in an expression without being one: matchers, `by (…)`, `on (…)`, durations. */
const NO_EXPRESSIONS = new Set([
  'AggregateModifier',
  'DurationExpr',
  'LabelMatchers',
  'MatchingModifierClause',
  'OffsetDurationExpr',
]);

export function parseParts(expression: string): Part | undefined {
  const collect = (node: SyntaxNode, siblings: Part[]) => {
    for (let child = node.firstChild; child; child = child.nextSibling) {
      if (NO_EXPRESSIONS.has(child.name)) continue;
      if (!EXPRESSIONS.has(child.name)) {
        collect(child, siblings);
        continue;
      }
      const { name: kind, from, to } = child;
      const part: Part = { kind, from, to, text: expression.slice(from, to), parts: [], node: child };
      collect(child, part.parts);
      siblings.push(part);
    }
  };
  const top: Part[] = [];
  collect(parser.parse(expression).topNode, top);
  return top[0];
}

/** The part and all below it, each before what it contains. */
export function flatten(part: Part | undefined): Part[] {
  return part ? [part, ...part.parts.flatMap(flatten)] : [];
}

function isNumber(part: Part): boolean {
  if (part.kind === 'NumberDurationLiteral') return true;
  return ['UnaryExpr', 'ParenExpr', 'BinaryExpr'].includes(part.kind) && part.parts.every(isNumber);
}

export function isLiteral(part: Part): boolean {
  return part.kind === 'StringLiteral' || isNumber(part);
}

/** Whether the part returns samples over a time, as `up[5m]` does. */
export function isRange(part: Part): boolean {
  if (part.kind === 'MatrixSelector' || part.kind === 'SubqueryExpr') return true;
  const wraps = part.kind === 'OffsetExpr' || part.kind === 'StepInvariantExpr';
  return wraps && part.parts.length > 0 && isRange(part.parts[0]);
}

/** What stands between the sides of a binary expression: `>`, or `/ on(job)`. */
function operatorOf(part: Part, expression: string): string {
  return expression.slice(part.parts[0].to, part.parts[1]?.from).trim();
}

const COMPARISON = /^(==|!=|[<>]=?)$/;

export interface Comparison {
  left: string;
  operator: string;
  limit: number;
}

/** The sides of `rate(x[5m]) > 0.5`, so that a graph can show the whole curve with its limit. */
export function parseComparison(expression: string): Comparison | undefined {
  let top = parseParts(expression);
  while (top?.kind === 'ParenExpr') top = top.parts[0];
  if (top?.kind !== 'BinaryExpr' || !COMPARISON.test(operatorOf(top, expression))) return undefined;
  const [left, right] = top.parts;
  if (isNumber(left) || right?.kind !== 'NumberDurationLiteral') return undefined;
  const limit = Number(right.text);
  return Number.isFinite(limit) ? { left: left.text, operator: operatorOf(top, expression), limit } : undefined;
}

export interface Excursions {
  expression: string;
  /** Undefined: the query reads every sample. */
  resolutionSeconds?: number;
}

interface ExcursionOptions {
  stepSeconds: number;
  resolutionSeconds: number;
  /** Whether all values are 0 or 1. */
  isBinary: boolean;
}

/** The query for the most extreme value within a step that meets the comparison. */
export function excursionsOf({ left, operator, limit }: Comparison, options: ExcursionOptions): Excursions {
  const { stepSeconds, resolutionSeconds, isBinary } = options;
  const isEquality = operator === '==' || operator === '!=';
  const isLow = isEquality ? (operator === '==') === (limit === 0) : operator.startsWith('<');
  const extreme = isLow ? 'min_over_time' : 'max_over_time';
  const step = formatDuration(stepSeconds * 1000);
  // An expression may end with a comment, which its part lacks.
  const { kind, text } = parseParts(left)!;
  if (kind === 'VectorSelector' && (isBinary || !isEquality)) {
    return { expression: `${extreme}(${text}[${step}]) ${operator} ${limit}` };
  }
  return {
    expression: `${extreme}(((${text}) ${operator} ${limit})[${step}:${resolutionSeconds}s])`,
    resolutionSeconds,
  };
}
