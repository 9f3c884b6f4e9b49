/** The expression in parentheses. A line break ends a comment at its end. */
export function enclose(expression: string): string {
  return /#.*$/.test(expression) ? `(${expression}\n)` : `(${expression})`;
}
