// Expressions that the server refuses for a usual mistake, and what their author meant.
import { quote } from '../format/labels';
import { flatten, isLiteral, isRange, parseParts } from './syntax';

/** Undefined if no such mistake is found. `error` is the server's message. */
export function mendExpression(expression: string, error: string): string | undefined {
  const mended = withRange(withQuotedNames(withoutVariables(expression)), error);
  return mended === expression ? undefined : mended;
}

const STRING = /"(?:[^"\\]|\\.)*"|'(?:[^'\\]|\\.)*'|`[^`]*`|#.*/.source;

/** Grafana's variables for durations. */
function withoutVariables(expression: string): string {
  const variable = new RegExp(`${STRING}|\\$\\{?(__rate_interval|__interval|__range|interval)\\b\\}?`, 'g');
  return expression.replace(variable, (text, name?: string) => (!name ? text : name === '__range' ? '1h' : '5m'));
}

const DOTTED = /(?<![\w.])[a-zA-Z_][\w:]*(?:\.[\w:]+)+/.source;
const LABEL_LIST = /\b(?:by|without|on|ignoring|group_left|group_right)\s*\([^)]*$/;

/** Names with dots, as OpenTelemetry has them. */
function withQuotedNames(expression: string): string {
  let isInBraces = false;
  const token = new RegExp(`${STRING}|(${DOTTED})(\\s*\\{)?|[{}]`, 'g');
  return expression.replace(token, (text, name: string | undefined, brace: string | undefined, at: number) => {
    if (text === '{' || text === '}') isInBraces = text === '{';
    if (!name) return text;
    if (isInBraces || LABEL_LIST.test(expression.slice(0, at))) return quote(name) + (brace ?? '');
    isInBraces = Boolean(brace);
    return brace ? `{${quote(name)}, ` : `{${quote(name)}}`;
  });
}

/** `rate(x)` */
function withRange(expression: string, error: string): string {
  const [, name] = error.match(/expected type range vector in call to function "(\w+)"/) ?? [];
  if (!name) return expression;
  const calls = flatten(parseParts(expression)).filter(
    ({ kind, text }) => kind === 'FunctionCall' && text.split('(')[0].trim() === name,
  );
  const instants = calls
    .flatMap(({ parts }) => parts.find((part) => !isLiteral(part)) ?? [])
    .filter((part) => !isRange(part));
  if (!instants.length) return expression;
  const [{ kind, from, to, text }] = instants;
  const ranged = kind === 'VectorSelector' ? `${text}[5m]` : `(${text})[5m:]`;
  return withRange(expression.slice(0, from) + ranged + expression.slice(to), error);
}
