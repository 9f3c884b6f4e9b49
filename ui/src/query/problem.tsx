// Errors and warnings of the server, in the words of a person who wants to go on.
import { useEffect, useState } from 'preact/hooks';
import type { ApiError } from '../api/request';
import { formatDateTime } from '../format/time';
import type { Mistake } from './editor/expression-editor';
import { loadAnalysis } from './load-analysis';

interface SyntaxError {
  /** From 1. */
  line: number;
  /** The index in the line. */
  place: number;
  message: string;
}

/** `invalid parameter "query": 1:9: parse error: unexpected identifier "bz"` */
export function parseSyntaxError({ message }: ApiError, expression: string): SyntaxError | undefined {
  const match = message.match(/^(?:invalid parameter "[^"]+": )?(\d+):(\d+): (?:parse error: )?([^]*)$/);
  if (!match) return undefined;
  const line = Number(match[1]);
  // The server counts bytes of UTF-8, from 1.
  const bytes = new TextEncoder().encode(expression.split('\n')[line - 1]).subarray(0, Number(match[2]) - 1);
  return { line, place: new TextDecoder().decode(bytes).length, message: match[3] };
}

/** Where the server stopped understanding the expression. */
export function findMistake(error: ApiError, expression: string): Mistake | undefined {
  const found = parseSyntaxError(error, expression);
  if (!found) return undefined;
  const before = expression.split('\n').slice(0, found.line - 1);
  const place = before.reduce((length, line) => length + line.length + 1, 0) + found.place;
  return { from: Math.min(place, expression.length - 1), to: place + 1, message: found.message };
}

interface ProblemProps {
  error: ApiError;
  expression: string;
  onAsk: (expression: string) => void;
}

export function Problem({ error, expression, onAsk, onAutomaticStep }: ProblemProps & { onAutomaticStep: () => void }) {
  const found = parseSyntaxError(error, expression);
  if (found) {
    return (
      <>
        <SyntaxProblem found={found} expression={expression} />
        <Mend error={error} expression={expression} onAsk={onAsk} />
      </>
    );
  }
  if (error.kind === 'timeout') {
    return (
      <>
        <b>The query timed out.</b> Choose a shorter range, or fewer series.
      </>
    );
  }
  if (error.message.includes('exceeded maximum resolution')) {
    return (
      <>
        <b>The step is too small for this range.</b>{' '}
        <button class="chip" onClick={onAutomaticStep}>
          Choose the step automatically
        </button>
      </>
    );
  }
  if (error.message.includes('too many samples')) {
    return (
      <>
        <b>The query would read more samples than the server allows.</b> Choose a shorter range, or aggregate: sum by
        (job) (…). <span class="quiet">{error.message}</span>
      </>
    );
  }
  return <>{readableWarning(error.message)}</>;
}

function Mend({ error, expression, onAsk }: ProblemProps) {
  const [mended, setMended] = useState<string>();
  useEffect(() => {
    loadAnalysis().then(({ mendExpression }) => setMended(mendExpression(expression, error.message)));
  }, [expression, error]);
  if (!mended) return null;
  return (
    <button class="chip" title={mended} onClick={() => onAsk(mended)}>
      Use {mended}
    </button>
  );
}

const CONTEXT = 40;

export function SyntaxProblem({ found, expression }: { found: SyntaxError; expression: string }) {
  const line = expression.split('\n')[found.line - 1] ?? '';
  const { place } = found;
  const [marked = ' '] = line.slice(place);
  return (
    <>
      <b>{found.message.charAt(0).toUpperCase() + found.message.slice(1)}</b>
      <code class="place">
        {line.slice(Math.max(0, place - CONTEXT), place)}
        <mark>{marked}</mark>
        {line.slice(place + marked.length, place + CONTEXT)}
      </code>
    </>
  );
}

const MILLISECONDS = /\b(1[5-9]\d{11})\b(?: \(ms\))?/g;

/** The server names times in milliseconds since 1970; people do not. */
export function readableWarning(text: string): string {
  return text
    .replace(/^PromQL (info|warning): /, '')
    .replace(MILLISECONDS, (_, ms: string) => formatDateTime(Number(ms)));
}
