import type uPlot from 'uplot';
import { formatTicks } from '../../format/number';
import type { ChartContent, Drawing, DrawnSeries } from './drawing';
import { lineStyle, themeColour } from './line-style';

/** The lines as areas on each other, on one grey area for the sum of all others. */
export function stackDrawing({ data, rows, lines }: ChartContent): Drawing {
  const { steps, values } = data;
  const sums = new Float64Array(steps);
  const add = (row: number) => {
    for (let column = 0; column < steps; column++) {
      const value = values[row * steps + column];
      if (Number.isFinite(value)) sums[column] += value;
    }
  };

  const areas: DrawnSeries[] = [];
  const lined = new Set(lines.map(({ row }) => row));
  const others = rows.filter((row) => !lined.has(row));
  if (others.length) {
    others.forEach(add);
    areas.push(area(sums, themeColour('rest')));
  }
  // The largest lies on top.
  for (const { row, slot } of lines.toReversed()) {
    add(row);
    areas.push(area(sums, lineStyle(slot).colour));
  }

  const rowAt = (plot: uPlot, column: number, top: number) => {
    const pointed = plot.posToVal(top, 'y');
    const valueOf = (row: number) => values[row * steps + column] || 0;
    let sum = others.reduce((total, row) => total + valueOf(row), 0);
    if (pointed <= sum) return undefined;
    return lines.toReversed().find(({ row }) => (sum += valueOf(row)) >= pointed)?.row;
  };

  return {
    yRange: [Math.min(0, ...sums), Math.max(0, ...sums) * 1.05 || 1],
    // Lower areas are drawn over higher ones, which reach down to zero.
    series: areas.reverse(),
    yAxis: { values: (_plot, ticks) => formatTicks(ticks) },
    rowAt,
  };
}

function area(sums: Float64Array, colour: string): DrawnSeries {
  const options = { stroke: themeColour('ground'), width: 1, fill: colour, points: { show: false } };
  return { options, values: Array.from(sums) };
}
