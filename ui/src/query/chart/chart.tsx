import { useEffect, useMemo, useRef, useState } from 'preact/hooks';
import type uPlot from 'uplot';
import { useObservable } from '../../app/observable';
import { inUtc, isDark } from '../../app/preferences';
import { useElementWidth } from '../../components/element-width';
import type { ChartContent, Drawing } from './drawing';
import { heatmapDrawing } from './heatmap-drawing';
import { drawHighlight } from './highlight';
import { linesDrawing } from './lines-drawing';
import { createPlot, type Pointer } from './plot';
import { stackDrawing } from './stack-drawing';
import { statesDrawing } from './states-drawing';
import { Tooltip } from './tooltip';

export interface ChartProps {
  content: ChartContent;
  /** Seconds since 1970. */
  start: number;
  end: number;
  height: number;
  /** The row under the pointer in the table. */
  highlighted?: number;
  /** Says which column is under the pointer. */
  onColumn: (column: number | undefined) => void;
  onZoom: (start: number, end: number) => void;
  onSelect: (row: number) => void;
}

export function Chart(props: ChartProps) {
  const { content, start, end } = props;
  const latest = useRef(props);
  latest.current = props;
  const box = useRef<HTMLDivElement>(null);
  const overlay = useRef<HTMLCanvasElement>(null);
  const width = useElementWidth(box);
  const theme = useObservable(isDark);
  const zone = useObservable(inUtc);
  const [plot, setPlot] = useState<uPlot>();
  const [pointer, setPointer] = useState<Pointer>();

  const drawing = useMemo(
    () => (width ? drawingOf(content, width, props.height) : undefined),
    [content, width, theme, props.height],
  );
  const height = drawing?.height ?? props.height;

  useEffect(() => {
    if (!drawing) return;
    const began = performance.now();
    const created = createPlot(box.current!, {
      drawing,
      data: content.data,
      start,
      end,
      width,
      height,
      ...handlersOf(latest, setPointer),
    });
    created.over.append(overlay.current!);
    setPlot(created);
    performance.measure('narthex draw', { start: began });
    return () => {
      box.current?.append(overlay.current!);
      created.destroy();
    };
  }, [drawing, start, end, zone]);

  const row = pointer?.row ?? props.highlighted;
  useEffect(() => {
    if (plot) drawHighlight(plot, overlay.current!, content, row, pointer?.column);
  }, [plot, content, row, pointer?.column]);

  return (
    <div class="chart" ref={box} style={{ height: `${height}px` }} role="img" aria-label="Graph of the table below">
      <canvas ref={overlay} class="overlay" />
      {pointer && plot && <Tooltip content={content} pointer={pointer} plot={plot} />}
    </div>
  );
}

/** Closures made in `Chart` would hold its `plot`, so that each plot would keep all earlier ones in memory. */
function handlersOf(latest: { current: ChartProps }, setPointer: (pointer: Pointer | undefined) => void) {
  return {
    onPointer: (pointer: Pointer | undefined) => {
      setPointer(pointer);
      latest.current.onColumn(pointer?.column);
    },
    onZoom: (start: number, end: number) => latest.current.onZoom(start, end),
    onSelect: (row: number) => latest.current.onSelect(row),
  };
}

function drawingOf(content: ChartContent, width: number, height: number): Drawing {
  switch (content.kind) {
    case 'lines':
      return linesDrawing(content);
    case 'stack':
      return stackDrawing(content);
    case 'states':
      return statesDrawing(content, width);
    case 'heatmap':
      return heatmapDrawing(content, content.heatmap!, height);
  }
}
