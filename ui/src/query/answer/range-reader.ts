// Reads the JSON of a range query while it arrives. 10,000 series of 300 points are 60 MB of text, for which JSON.parse
// would need hundreds of MB and seconds. Here each series becomes a row of one array of numbers as soon as it is whole.
import { ApiError } from '../../api/request';
import type { Histogram, Labels, QueryStats } from '../../api/types';
import { parseValue } from '../../format/number';
import type { Bucket, RangeData } from './range-data';

const RESULT = '"result":[';
const METRIC = '{"metric":';
const VALUES = ',"values":';
const HISTOGRAMS = ',"histograms":';

const QUOTE = 34;
const COMMA = 44;
const MINUS = 45;
const DOT = 46;
const ZERO = 48;
const NINE = 57;
const BACKSLASH = 92;
const OPEN_BRACKET = 91;
const CLOSE_BRACKET = 93;
const OPEN_BRACE = 123;
const CLOSE_BRACE = 125;

/** More digits than this do not fit into a float while they are added up one by one. */
const EXACT_DIGITS = 15;

interface Tail {
  status?: string;
  error?: string;
  data?: { stats?: QueryStats };
  warnings?: string[];
  infos?: string[];
}

export class RangeReader {
  private readonly decoder = new TextDecoder();
  private readonly metrics: Labels[] = [];
  private values: Float64Array<ArrayBuffer>;
  private buckets?: Bucket[][];

  /** What has arrived and is not read yet stands in `text` from `at` to `end`. */
  private text = new Uint8Array(1 << 20);
  private at = 0;
  private end = 0;
  private isInResult = false;

  constructor(
    private readonly start: number,
    private readonly stepSeconds: number,
    private readonly steps: number,
  ) {
    this.values = new Float64Array(steps * 64);
  }

  get seriesRead(): number {
    return this.metrics.length;
  }

  push(chunk: Uint8Array): void {
    this.append(chunk);
    if (!this.isInResult) {
      const found = this.indexOf(RESULT);
      if (found < 0) return;
      this.at = found + RESULT.length;
      this.isInResult = true;
    }
    while (this.readSeries());
  }

  finish(): RangeData {
    const { start, stepSeconds, steps, metrics, buckets } = this;
    const tail = this.readTail();
    if (tail.status === 'error') throw new ApiError('rejected', tail.error ?? '');
    return {
      start,
      stepSeconds,
      steps,
      metrics,
      buckets,
      values: this.values.slice(0, metrics.length * steps),
      warnings: tail.warnings ?? [],
      infos: tail.infos ?? [],
      stats: tail.data?.stats,
    };
  }

  /** What follows the series: `],"stats":{…}},"warnings":[…]}`. An answer without series is read whole. */
  private readTail(): Tail {
    const rest = this.decode(this.at, this.end);
    return JSON.parse(this.isInResult ? `{"data":{"result":[${rest}` : rest);
  }

  private append(chunk: Uint8Array): void {
    const unread = this.end - this.at;
    if (this.end + chunk.length > this.text.length) {
      const needed = unread + chunk.length;
      const next = needed > this.text.length / 2 ? new Uint8Array(2 * needed) : this.text;
      next.set(this.text.subarray(this.at, this.end));
      this.text = next;
      this.at = 0;
      this.end = unread;
    }
    this.text.set(chunk, this.end);
    this.end += chunk.length;
  }

  /** Reads the next series if it has arrived whole. */
  private readSeries(): boolean {
    const { text } = this;
    const open = text[this.at] === COMMA ? this.at + 1 : this.at;
    if (open >= this.end || text[open] !== OPEN_BRACE) return false;
    const close = this.endOfValue(open);
    if (close < 0) return false;

    const metricEnd = this.endOfValue(open + METRIC.length);
    const row = this.addRow();
    let at = metricEnd;
    while (text[at] === COMMA) {
      // `,"values":` or `,"histograms":`
      if (text[at + 2] === VALUES.charCodeAt(2)) at = this.readValues(at + VALUES.length, row);
      else at = this.readHistograms(at + HISTOGRAMS.length, row);
    }
    this.metrics.push(JSON.parse(this.decode(open + METRIC.length, metricEnd)));
    this.at = close;
    return true;
  }

  /** Returns where the new row begins in `values`. */
  private addRow(): number {
    const row = this.metrics.length * this.steps;
    if (row + this.steps > this.values.length) {
      const larger = new Float64Array(2 * this.values.length + this.steps);
      larger.set(this.values);
      this.values = larger;
    }
    this.values.fill(NaN, row, row + this.steps);
    return row;
  }

  /** Reads `[[1766575800,"0.5"],[1766575830.5,"1"]]`; returns the index after it. */
  private readValues(from: number, row: number): number {
    const { text } = this;
    let at = from + 1;
    while (text[at] !== CLOSE_BRACKET) {
      at += text[at] === COMMA ? 2 : 1;
      let time = 0;
      for (; text[at] >= ZERO; at++) time = time * 10 + text[at] - ZERO;
      if (text[at] === DOT) {
        for (let place = 0.1; text[++at] !== COMMA; place /= 10) time += (text[at] - ZERO) * place;
      }
      at += 2; // ,"
      let close = at;
      while (text[close] !== QUOTE) close++;
      const column = this.columnOf(time);
      if (column >= 0) this.values[row + column] = this.readNumber(at, close);
      at = close + 2; // "]
    }
    return at + 1;
  }

  private readNumber(from: number, to: number): number {
    const { text } = this;
    const isNegative = text[from] === MINUS;
    let number = 0;
    let scale = 0;
    let digits = 0;
    for (let at = isNegative ? from + 1 : from; at < to; at++) {
      const character = text[at];
      if (character === DOT) {
        scale = 1;
      } else if (character >= ZERO && character <= NINE) {
        number = number * 10 + character - ZERO;
        scale *= 10;
        digits++;
      } else {
        digits = Infinity; // 1e+09, NaN, +Inf
      }
    }
    if (digits > EXACT_DIGITS) return parseValue(this.decode(from, to));
    const size = scale ? number / scale : number;
    return isNegative ? -size : size;
  }

  private readHistograms(from: number, row: number): number {
    const close = this.endOfValue(from);
    const histograms: [number, Histogram][] = JSON.parse(this.decode(from, close));
    this.buckets ??= Array.from({ length: this.steps }, () => []);
    for (const [time, { count, buckets = [] }] of histograms) {
      const column = this.columnOf(time);
      if (column < 0) continue;
      this.values[row + column] = parseValue(count);
      for (const [, lower, upper, n] of buckets) {
        this.buckets[column].push([parseValue(lower), parseValue(upper), parseValue(n)]);
      }
    }
    return close;
  }

  private columnOf(time: number): number {
    const column = Math.round((time - this.start) / this.stepSeconds);
    return column < this.steps ? column : -1;
  }

  /** The index after the object or array that opens at `from`, or -1 if its end has not arrived. */
  private endOfValue(from: number): number {
    const { text, end } = this;
    let depth = 0;
    for (let at = from; at < end; at++) {
      const character = text[at];
      if (character === QUOTE) {
        at = this.endOfString(at + 1);
        if (at < 0) return -1;
      } else if (character === OPEN_BRACE || character === OPEN_BRACKET) {
        depth++;
      } else if (character === CLOSE_BRACE || character === CLOSE_BRACKET) {
        if (--depth === 0) return at + 1;
      }
    }
    return -1;
  }

  /** The index of the quote that closes a string, or -1. */
  private endOfString(from: number): number {
    const { text, end } = this;
    for (let at = from; at < end; at++) {
      if (text[at] === BACKSLASH) at++;
      else if (text[at] === QUOTE) return at;
    }
    return -1;
  }

  private indexOf(word: string): number {
    const first = word.charCodeAt(0);
    for (let at = this.text.indexOf(first, this.at); at >= 0 && at + word.length <= this.end;) {
      if (this.decode(at, at + word.length) === word) return at;
      at = this.text.indexOf(first, at + 1);
    }
    return -1;
  }

  private decode(from: number, to: number): string {
    return this.decoder.decode(this.text.subarray(from, to));
  }
}
