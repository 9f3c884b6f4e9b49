import type { ComponentChildren } from 'preact';
import { useMemo, useRef, useState } from 'preact/hooks';
import { changesLink, selectorOfSeries } from '../../changes/changes-link';
import { useElementWidth } from '../../components/element-width';
import { useNarrowScreen } from '../../components/narrow-screen';
import { Rows, type Sort } from '../../components/rows';
import { formatInteger } from '../../format/number';
import { seriesSelector } from '../../format/labels';
import type { Answer } from '../answer/answer';
import { digitsOfRow, lastValueOf, type SeriesTable } from '../answer/series-table';
import { Chart } from '../chart/chart';
import type { ChartContent } from '../chart/drawing';
import { LineSlots } from '../chart/line-style';
import type { Panel, YAxis } from '../panel-address';
import type { TimeRange } from '../time-range';
import { chooseDrawnRows } from './drawn-rows';
import { Exemplars } from './exemplars';
import { ComparisonHint, CrowdHint, ExcursionHint, LimitHint, ScaleHint, StackHint } from './hints';
import { Legend } from './legend';
import { selectionOf, type Selection } from './selection';
import { seriesColumns } from './series-columns';
import { SeriesDetails } from './series-details';
import type { ShownRows } from './shown-rows';

interface ResultProps {
  answer: Answer;
  shown: ShownRows;
  panel: Panel;
  onPanel: (changes: Partial<Panel>) => void;
  onRange: (range: TimeRange) => void;
  belowChart?: ComponentChildren;
}

const CHART_HEIGHT = 340;
const CHART_HEIGHT_NARROW = 240;

/** The graph, and the table that is its legend. */
export function Result({ answer, shown, panel, onPanel, onRange, belowChart }: ResultProps) {
  const box = useRef<HTMLDivElement>(null);
  const width = useElementWidth(box);
  const isNarrow = useNarrowScreen();
  const { table, rows, sort, offences } = shown;
  const setSort = (sort: Sort) => onPanel({ sort });
  const { filter, asLines } = panel;
  const setFilter = (filter: string) => onPanel({ filter });
  const selection = selectionOf(shown.selected, panel, onPanel);
  const [hovered, setHovered] = useState<number>();
  const [column, setColumn] = useState<number>();

  const kind = chartKind(answer, table, panel, asLines);
  const content = useChartContent({ answer, table, rows, kind, selection, yAxis: panel.yAxis });

  const hasLines = kind === 'lines' || kind === 'stack';
  const select = (row: number) => selection.toggle(table.keys[row]);
  const columns = seriesColumns({
    table,
    end: answer.end,
    column,
    slots: content && hasLines ? new Map(content.lines.map(({ row, slot }) => [row, slot])) : undefined,
    offences,
    selected: selection.keys,
    onSelect: select,
    width,
    isNarrow,
  });
  const shownRange = { lengthMs: (answer.end - answer.start) * 1000, endMs: answer.end * 1000 };
  const changesSelector = useMemo(() => {
    const selected = rows.filter((row) => selection.keys.has(table.keys[row]));
    const offenders = rows.filter((row) => offences?.ranks[row]);
    const meant = [selected, offenders].find((list) => list.length) ?? rows;
    return selectorOfSeries(meant.map((row) => table.metrics[row]));
  }, [table, rows, selection.keys, offences]);
  const seriesCount = table.metrics.length;
  const chartHeight = isNarrow ? CHART_HEIGHT_NARROW : CHART_HEIGHT;

  return (
    <div ref={box}>
      {answer.limit && <LimitHint limit={answer.limit} onExact={() => onPanel({ showsLimit: false })} />}
      {content && (
        <Chart
          content={content}
          start={answer.start}
          end={answer.end}
          height={chartHeight}
          highlighted={hovered}
          onColumn={setColumn}
          onZoom={(start, end) => onRange(zoomedRange(start, end))}
          onSelect={select}
        />
      )}
      {!content && panel.view === 'graph' && <div class="chart waiting" style={{ height: `${chartHeight}px` }} />}
      {content && (
        <p class="hint">
          Drag across the graph to select a range.{' '}
          <a href={changesLink(changesSelector, shownRange)} title={changesSelector}>
            What changed in this range?
          </a>
        </p>
      )}
      {answer.earlier && <ComparisonHint earlier={answer.earlier} />}
      {panel.showsExemplars && content && (
        <Exemplars expression={answer.expression} start={answer.start} end={answer.end} />
      )}
      {belowChart}
      <Legend
        table={table}
        expression={answer.expression}
        chosenKind={chartKind(answer, table, panel, false)}
        asLines={asLines}
        onAsLines={(asLines) => onPanel({ asLines })}
        selection={selection}
        filter={filter}
        onFilter={setFilter}
        onAsk={(expression) => onPanel({ expression })}
      />
      {content && <ExcursionHint answer={answer} content={content} />}
      {content && <ScaleHint content={content} />}
      {content?.kind === 'stack' && <StackHint content={content} />}
      {content?.kind === 'lines' && (
        <CrowdHint content={content} hasSelection={selection.keys.size > 0} sort={sort} onSort={setSort} />
      )}
      <Rows
        name="Series"
        rows={rows}
        columns={columns}
        keyOf={(row) => table.keys[row]}
        initialCount={seriesCount > 40 ? 20 : 40}
        unit="series"
        sort={sort}
        onSort={(by) => setSort(nextSort(sort, by))}
        onSelect={content ? select : undefined}
        onHover={setHovered}
        isHighlighted={(row) => row === hovered}
        detail={(row) => (
          <SeriesDetails
            labels={table.metrics[row]}
            commonLabels={table.commonLabels}
            range={table.range && shownRange}
            value={lastValueOf(table, row)}
            histogram={table.histograms.get(table.keys[row])}
            expression={answer.expression}
            onAsk={(expression) => onPanel({ expression })}
          />
        )}
      />
      {!rows.length && (
        <p class="hint">
          None of {formatInteger(seriesCount)} series matches “{filter}”.{' '}
          <button class="link" onClick={() => setFilter('')}>
            Show all
          </button>
        </p>
      )}
    </div>
  );
}

interface ChartContentOptions {
  answer: Answer;
  table: SeriesTable;
  /** In the order of the table. */
  rows: number[];
  kind: ChartContent['kind'];
  selection: Selection;
  yAxis: YAxis;
}

/** What the graph shows; undefined where only one moment was asked for. */
function useChartContent({
  answer,
  table,
  rows,
  kind,
  selection,
  yAxis,
}: ChartContentOptions): ChartContent | undefined {
  const slots = useRef({ lines: new LineSlots(), areas: new LineSlots() });
  const { keys, isExclusive } = selection;
  return useMemo(() => {
    if (!table.range) return undefined;
    const isStacked = kind === 'stack';
    const drawn = chooseDrawnRows({
      table,
      rows,
      selected: keys,
      onlySelected: isExclusive,
      isStacked,
      slots: isStacked ? slots.current.areas : slots.current.lines,
    });
    return {
      ...drawn,
      kind,
      yAxis,
      data: isStacked ? table.range.data : table.range.drawn,
      heatmap: table.range.heatmap,
      limit: answer.limit?.limit,
      earlier: answer.earlier?.data,
      nameOf: (row) => nameOf(table, row),
      digitsOf: (row) => digitsOfRow(table, row),
    };
  }, [table, rows, keys, isExclusive, kind, yAxis, answer.limit, answer.earlier]);
}

function chartKind(answer: Answer, { range }: SeriesTable, panel: Panel, asLines: boolean): ChartContent['kind'] {
  if (panel.isStacked) return 'stack';
  if (asLines || answer.limit || !range || panel.yAxis !== 'fit' || panel.joined.some(Boolean)) return 'lines';
  if (range.heatmap) return 'heatmap';
  return range.areStates ? 'states' : 'lines';
}

function nextSort(old: Sort, by: string): Sort {
  if (old.by === by) return { by, descending: !old.descending };
  const isNumber = ['last', 'min', 'avg', 'max'].includes(by);
  return { by, descending: isNumber };
}

/** What tells the series from the others; where there is only one, what it is. */
function nameOf({ metrics, differingLabels, commonLabels }: SeriesTable, row: number): string {
  const values = differingLabels.map(({ name }) => metrics[row][name]).filter(Boolean);
  return values.join(' · ') || seriesSelector(commonLabels);
}

const ZOOM_SECONDS_MIN = 10;

function zoomedRange(start: number, end: number): TimeRange {
  return { lengthMs: Math.max(ZOOM_SECONDS_MIN, Math.round(end - start)) * 1000, endMs: Math.round(end) * 1000 };
}
