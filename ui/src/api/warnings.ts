// The warnings of the responses that a page shows. The frame puts them above it, so that no page can forget them.
import { Observable } from '../app/observable';

export const apiWarnings = new Observable<string[]>([]);

/** For each part of the page, the warnings of its requests. */
const ofParts = new Map<AbortSignal, Map<string, string[]>>();

/** Shows `warnings` until `signal` is aborted, or until the same `question` has another answer. */
export function showWarnings(signal: AbortSignal, question: string, warnings: string[]): void {
  if (signal.aborted) return;
  if (!ofParts.has(signal)) {
    ofParts.set(signal, new Map());
    signal.addEventListener('abort', () => ofParts.delete(signal) && publish(), { once: true });
  }
  ofParts.get(signal)!.set(question, warnings);
  publish();
}

function publish(): void {
  const all = mergeWarnings([...ofParts.values()].flatMap((answers) => [...answers.values()]));
  if (all.join() !== apiWarnings.value.join()) apiWarnings.set(all);
}

const TIME = /\d{4}-\d\d-\d\dT[\d:.]+Z/g;

/** Leaves out what an earlier response has said about another time: both report the same fault. */
export function mergeWarnings(responses: string[][]): string[] {
  const timeless = (warning: string) => warning.replace(TIME, '');
  return responses.reduce((known, next) => {
    const said = new Set(known.map(timeless));
    return [...known, ...new Set(next.filter((warning) => !said.has(timeless(warning))))];
  }, []);
}
