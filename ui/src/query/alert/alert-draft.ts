// The alerting rule that an expression is tried as: in the address, and as YAML.
import type { Labels } from '../../api/types';
import { formatDuration, parseDuration } from '../../format/duration';
import { scalar } from '../../format/yaml';

/** All of the rule but its expression. */
export interface AlertDraft {
  name: string;
  forMs?: number;
  keepFiringForMs?: number;
  /** Undefined: the server's `evaluation_interval`. */
  intervalMs?: number;
  labels: Labels;
  annotations: Labels;
}

export const NEW_ALERT: AlertDraft = {
  name: 'NameIt',
  forMs: 300e3,
  labels: { severity: 'warning' },
  annotations: { summary: '{{ $labels.instance }}: {{ $value }}' },
};

/** Undefined if the address tries no alert. */
export function readDraft(get: (name: string) => string): AlertDraft | undefined {
  if (!get('alert')) return undefined;
  return {
    name: get('alert'),
    forMs: parseDuration(get('for')),
    keepFiringForMs: parseDuration(get('keep_firing_for')),
    intervalMs: parseDuration(get('interval')),
    labels: readTexts(get('labels')),
    annotations: readTexts(get('annotations')),
  };
}

function readTexts(json: string): Labels {
  try {
    return Object.fromEntries(Object.entries(JSON.parse(json)).map(([name, text]) => [name, String(text)]));
  } catch {
    return {};
  }
}

export function draftParameters(draft: AlertDraft): Record<string, string | undefined> {
  const texts = (labels: Labels) => (Object.keys(labels).length ? JSON.stringify(labels) : undefined);
  return {
    alert: draft.name,
    for: durationOf(draft.forMs),
    keep_firing_for: durationOf(draft.keepFiringForMs),
    interval: durationOf(draft.intervalMs),
    labels: texts(draft.labels),
    annotations: texts(draft.annotations),
  };
}

export function durationOf(ms: number | undefined): string | undefined {
  return ms ? formatDuration(ms) : undefined;
}

/** A whole rule file. Its last lines fit below `rules` of another one. */
export function ruleFileYaml(expression: string, draft: AlertDraft): string {
  return `groups:\n  - ${groupYaml(expression, draft).trimEnd().replaceAll('\n', '\n    ')}\n`;
}

export function groupYaml(expression: string, draft: AlertDraft): string {
  const interval = draft.intervalMs ? `interval: ${formatDuration(draft.intervalMs)}\n` : '';
  return `name: ${scalar(draft.name)}\n${interval}rules:\n${ruleYaml(expression, draft)}`;
}

/** An item of the list `rules`. */
function ruleYaml(expression: string, draft: AlertDraft): string {
  const texts = (key: string, labels: Labels) =>
    Object.keys(labels).length
      ? [`  ${key}:`, ...Object.entries(labels).map(([name, text]) => `    ${scalar(name)}: ${scalar(text)}`)]
      : [];
  const lines = [
    `- alert: ${scalar(draft.name)}`,
    `  expr: ${scalar(expression)}`,
    draft.forMs && `  for: ${formatDuration(draft.forMs)}`,
    draft.keepFiringForMs && `  keep_firing_for: ${formatDuration(draft.keepFiringForMs)}`,
    ...texts('labels', draft.labels),
    ...texts('annotations', draft.annotations),
  ];
  return lines
    .filter(Boolean)
    .map((line) => `  ${line}\n`)
    .join('');
}
