import type uPlot from 'uplot';
import { isDrawable, type ChartContent } from './drawing';
import { lineStyle, themeColour } from './line-style';

/** Draws the series that is meant once more and stronger, on a canvas of its own, so that moving the pointer is cheap. */
export function drawHighlight(
  plot: uPlot,
  canvas: HTMLCanvasElement,
  content: ChartContent,
  row: number | undefined,
  column: number | undefined,
): void {
  const context = canvas.getContext('2d')!;
  fit(canvas, plot.over);
  context.clearRect(0, 0, canvas.width, canvas.height);
  if (row === undefined || content.kind !== 'lines') return;

  const { steps, start, stepSeconds, values } = content.data;
  const pointAt = (at: number): [number, number] => [
    plot.valToPos(start + at * stepSeconds, 'x') * devicePixelRatio,
    plot.valToPos(values[row * steps + at], 'y') * devicePixelRatio,
  ];
  const path = new Path2D();
  let isDrawing = false;
  for (let at = 0; at < steps; at++) {
    if (!isDrawable(values[row * steps + at], content.yAxis)) {
      isDrawing = false;
      continue;
    }
    const [x, y] = pointAt(at);
    if (!isDrawing) path.moveTo(x - 0.5, y);
    path.lineTo(x, y);
    isDrawing = true;
  }

  const line = content.lines.find((candidate) => candidate.row === row);
  const colour = line ? lineStyle(line.slot).colour : themeColour('ink');
  context.lineJoin = 'round';
  context.strokeStyle = themeColour('ground');
  context.lineWidth = 6 * devicePixelRatio;
  context.stroke(path);
  context.strokeStyle = colour;
  context.lineWidth = 2.5 * devicePixelRatio;
  context.stroke(path);

  if (column === undefined || !isDrawable(values[row * steps + column], content.yAxis)) return;
  context.fillStyle = colour;
  context.beginPath();
  context.arc(...pointAt(column), 4 * devicePixelRatio, 0, 2 * Math.PI);
  context.fill();
}

function fit(canvas: HTMLCanvasElement, area: HTMLElement): void {
  const width = Math.round(area.clientWidth * devicePixelRatio);
  const height = Math.round(area.clientHeight * devicePixelRatio);
  if (canvas.width === width && canvas.height === height) return;
  canvas.width = width;
  canvas.height = height;
  canvas.style.width = `${area.clientWidth}px`;
  canvas.style.height = `${area.clientHeight}px`;
}
