import type { Labels } from '../api/types';

const PLAIN_NAME = /^[a-zA-Z_:][a-zA-Z0-9_:]*$/;

export function isPlainName(name: string): boolean {
  return PLAIN_NAME.test(name);
}

/** A text as PromQL quotes it. */
export function quote(text: string): string {
  return JSON.stringify(text);
}

/** A regular expression that matches only `text`. */
export function regexOf(text: string): string {
  return text.replace(/[\\^$.*+?()[\]{}|]/g, '\\$&');
}

/** The name of a label as it stands in an expression. */
export function labelName(name: string): string {
  return isPlainName(name) && !name.includes(':') ? name : quote(name);
}

/** A series in PromQL's notation, ready to be pasted into an expression. */
export function seriesSelector({ __name__: metric, ...labels }: Labels): string {
  const matchers = Object.entries(labels).map(([name, value]) => `${labelName(name)}=${quote(value)}`);
  if (metric && isPlainName(metric)) return matchers.length ? `${metric}{${matchers.join(', ')}}` : metric;
  if (metric) matchers.unshift(quote(metric));
  return `{${matchers.join(', ')}}`;
}
