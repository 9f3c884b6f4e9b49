import { Observable, useObservable } from '../app/observable';

/** Whether the window is at most this wide. */
export function watchWidth(maxPx: number): Observable<boolean> {
  const media = matchMedia(`(max-width: ${maxPx}px)`);
  const matches = new Observable(media.matches);
  media.addEventListener('change', () => matches.set(media.matches));
  return matches;
}

const isNarrow = watchWidth(700);

/** Tables show fewer columns on phones, and the navigation is at the bottom. */
export function useNarrowScreen(): boolean {
  return useObservable(isNarrow);
}
