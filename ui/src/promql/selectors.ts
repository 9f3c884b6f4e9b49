import type { SyntaxNode } from '@lezer/common';
import { parser } from '@prometheus-io/lezer-promql';

export interface Matcher {
  label: string;
  from: number;
  to: number;
  text: string;
}

export interface Selector {
  /** The name of the metric, or '' where only matchers choose it. */
  metric: string;
  /** A selector of the metric alone. */
  metricText: string;
  matchers: Matcher[];
  from: number;
  to: number;
}

export function parseSelectors(expression: string): Selector[] {
  const selectors: Selector[] = [];
  parser.parse(expression).iterate({
    enter: ({ name, node }) => {
      if (name === 'VectorSelector') selectors.push(readSelector(expression, node));
    },
  });
  return selectors;
}

function readSelector(expression: string, node: SyntaxNode): Selector {
  const textOf = (part: SyntaxNode) => expression.slice(part.from, part.to);
  const identifier = node.getChild('Identifier');
  const metric = identifier ? textOf(identifier) : '';
  const selector: Selector = { metric, metricText: metric, matchers: [], from: node.from, to: node.to };
  for (let child = node.getChild('LabelMatchers')?.firstChild; child; child = child.nextSibling) {
    const label = child.getChild('LabelName') ?? child.getChild('QuotedLabelName');
    if (label) {
      const name = textOf(label).replace(/^["']|["']$/g, '');
      selector.matchers.push({ label: name, from: child.from, to: child.to, text: textOf(child) });
    } else if (child.name === 'QuotedLabelName') {
      // {"metric.name", …}
      selector.metric = textOf(child).slice(1, -1);
      selector.metricText = `{${textOf(child)}}`;
    }
  }
  return selector;
}

/** The selector without one of its matchers; '' if nothing is left. */
export function withoutMatcher(selector: Selector, matcher: Matcher): string {
  const rest = selector.matchers.filter((m) => m !== matcher).map((m) => m.text);
  if (selector.metricText.startsWith('{')) return `{${[selector.metricText.slice(1, -1), ...rest].join(', ')}}`;
  return selector.metricText + (rest.length ? `{${rest.join(', ')}}` : '');
}
