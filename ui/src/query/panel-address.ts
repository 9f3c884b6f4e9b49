// The Query page in its address: reads links of Prometheus 1, 2 and 3, and writes links that Prometheus 3 reads.
import type { Sort } from '../components/rows';
import { formatDuration, parseDuration } from '../format/duration';
import { draftParameters, readDraft, type AlertDraft } from './alert/alert-draft';
import { DEFAULT_LENGTH_MS, REFRESH_SECONDS, type TimeRange } from './time-range';

/** How long before the shown time the thin lines of a comparison are. */
export type Comparison = '1h' | '1d' | '1w';

export type YAxis = 'fit' | 'zero' | 'log';

/** One expression with the way in which it is shown. */
export interface Panel {
  expression: string;
  /** Further expressions in the same graph. Prometheus shows each in one of its own. */
  joined: string[];
  view: 'graph' | 'table';
  /** `fit`: as the values need. */
  yAxis: YAxis;
  /** Lines in place of the bands of states, or of a heatmap. */
  asLines: boolean;
  /** Of the rows of the table. */
  filter: string;
  /** Undefined: as suits the result. */
  sort?: Sort;
  /** The `shortId` of each selected series. */
  selected: string[];
  /** Whether the graph hides the series that are not selected. */
  hidesOthers: boolean;
  isStacked: boolean;
  showsExemplars: boolean;
  showsExplanation: boolean;
  /** Whether `x > 5` is drawn as the whole curve of x with its limit. */
  showsLimit: boolean;
  compareWith?: Comparison;
  /** Undefined: as fits the width of the graph. */
  stepSeconds?: number;
  /** The alert that the expression is tried as. */
  alert?: AlertDraft;
  /** Whether the page names the rules that have this expression. The first panel only. */
  showsFirings: boolean;
}

export interface QueryState {
  panels: Panel[];
  range: TimeRange;
  /** 0: the page asks when it is told to. */
  refreshSeconds: number;
}

export function newPanel(expression = ''): Panel {
  return {
    expression,
    joined: [],
    view: 'graph',
    yAxis: 'fit',
    asLines: false,
    filter: '',
    selected: [],
    hidesOthers: false,
    isStacked: false,
    showsExemplars: false,
    showsExplanation: false,
    showsLimit: true,
    showsFirings: false,
  };
}

export function readQueryState(search: string, defaultLengthMs = DEFAULT_LENGTH_MS): QueryState {
  const parameters = new URLSearchParams(search);
  const panels: Panel[] = [];
  for (let index = 0; parameters.has(`g${index}.expr`); index++) {
    const panel = readPanel(parameters, `g${index}.`);
    if (index > 0 && parameters.get(`g${index}.joined`) === '1') panels.at(-1)!.joined.push(panel.expression);
    else panels.push(panel);
  }
  // The link of an alert asks for a table, which is empty once the alert has ended.
  if (isAlertLink(search)) panels[0] = { ...panels[0], view: 'graph', showsFirings: true };
  if (!panels.length) panels.push(newPanel(parameters.get('query') ?? ''));
  const refreshSeconds = REFRESH_SECONDS.find((seconds) => `${seconds}s` === parameters.get('refresh')) ?? 0;
  return { panels, range: readRange(parameters, defaultLengthMs), refreshSeconds };
}

/** Whether the address is that of a notification: `g0.expr=…&g0.tab=1`. */
export function isAlertLink(search: string): boolean {
  const parameters = new URLSearchParams(search);
  parameters.delete('tenant');
  return parameters.size === 2 && Boolean(parameters.get('g0.expr')) && parameters.get('g0.tab') === '1';
}

/** The address for a link of Prometheus 1, which has its panels as JSON after `#`. Undefined if it is none. */
export function addressOfFragment(fragment: string): string | undefined {
  try {
    const panels: object[] = JSON.parse(decodeURIComponent(fragment.slice(1)));
    const pairs = panels.flatMap((panel, index) =>
      Object.entries(panel).map(([name, value]) => [`g${index}.${name}`, String(value)]),
    );
    return `graph?${new URLSearchParams(pairs)}`;
  } catch {
    return undefined;
  }
}

function readPanel(parameters: URLSearchParams, prefix: string): Panel {
  const get = (name: string) => parameters.get(prefix + name) ?? '';
  const tab = get('tab');
  const compare = get('compare');
  return {
    expression: get('expr'),
    joined: [],
    yAxis: get('y_axis') === 'log' ? 'log' : get('y_axis_min') === '0' ? 'zero' : 'fit',
    asLines: get('lines') === '1',
    filter: get('filter'),
    sort: get('sort') ? { by: get('sort').replace(/^-/, ''), descending: get('sort').startsWith('-') } : undefined,
    selected: get('selected').split('.').filter(Boolean),
    hidesOthers: get('hide_others') === '1',
    view: tab === '1' || tab === 'table' ? 'table' : 'graph',
    isStacked: get('display_mode') === 'stacked' || get('stacked') === '1',
    showsExemplars: get('show_exemplars') === '1',
    showsExplanation: tab === 'explain' || get('show_tree') === '1',
    showsLimit: get('limit_line') !== '0',
    compareWith: compare === '1h' || compare === '1d' || compare === '1w' ? compare : undefined,
    stepSeconds: readStep(get),
    alert: readDraft(get),
    showsFirings: get('firings') === '1',
  };
}

function readStep(get: (name: string) => string): number | undefined {
  const isFixed = ['fixed', 'custom'].includes(get('res_type'));
  return parseStep(get('step_input')) ?? (isFixed ? parseStep(get('res_step')) : undefined);
}

/** The seconds of a duration or a number. Undefined if it is neither, or below a millisecond. */
export function parseStep(text: string): number | undefined {
  const seconds = (parseDuration(text) ?? Number(text) * 1000) / 1000;
  return seconds >= 0.001 && Number.isFinite(seconds) ? seconds : undefined;
}

/** The time of the first panel is that of the page. */
export function readRange(parameters: URLSearchParams, defaultLengthMs: number): TimeRange {
  const lengthMs = parseDuration(parameters.get('g0.range_input') ?? '') ?? defaultLengthMs;
  const end = parameters.get('g0.end_input') || parameters.get('g0.moment_input');
  const endMs = end ? Date.parse(end.replace(' ', 'T').replace(/Z?$/, 'Z')) : NaN;
  return Number.isNaN(endMs) ? { lengthMs } : { lengthMs, endMs };
}

export function writeQueryState({ panels, range, refreshSeconds }: QueryState): string {
  const parameters = new URLSearchParams();
  const all = panels.flatMap((panel) => {
    const own = panelParameters(panel, range);
    return [own, ...panel.joined.map((expr) => ({ ...own, expr, joined: '1' }))];
  });
  all.forEach((ofPanel, index) => {
    for (const [name, value] of Object.entries(ofPanel)) {
      if (value !== undefined) parameters.set(`g${index}.${name}`, value);
    }
  });
  if (refreshSeconds) parameters.set('refresh', `${refreshSeconds}s`);
  return `query?${parameters}`;
}

export function rangeParameters({ lengthMs, endMs }: TimeRange): { range_input: string; end_input?: string } {
  return {
    range_input: formatDuration(Math.round(lengthMs / 1000) * 1000),
    end_input: endMs ? new Date(endMs).toISOString().slice(0, 19).replace('T', ' ') : undefined,
  };
}

function panelParameters(panel: Panel, range: TimeRange): Record<string, string | undefined> {
  const { range_input, end_input } = rangeParameters(range);
  return {
    expr: panel.expression,
    tab: panel.view,
    range_input,
    [panel.view === 'table' ? 'moment_input' : 'end_input']: end_input,
    display_mode: panel.isStacked ? 'stacked' : undefined,
    show_exemplars: panel.showsExemplars ? '1' : undefined,
    show_tree: panel.showsExplanation ? '1' : undefined,
    step_input: panel.stepSeconds?.toString(),
    limit_line: panel.showsLimit ? undefined : '0',
    compare: panel.compareWith,
    y_axis: panel.yAxis === 'log' ? 'log' : undefined,
    y_axis_min: panel.yAxis === 'zero' ? '0' : undefined,
    lines: panel.asLines ? '1' : undefined,
    filter: panel.filter || undefined,
    sort: panel.sort && (panel.sort.descending ? '-' : '') + panel.sort.by,
    selected: panel.selected.join('.') || undefined,
    hide_others: panel.hidesOthers ? '1' : undefined,
    firings: panel.showsFirings ? '1' : undefined,
    ...(panel.alert && draftParameters(panel.alert)),
  };
}
