import { useEffect, useState } from 'preact/hooks';

/** A value that several parts of the page read, and that tells them when it changes. */
export class Observable<T> {
  private readonly listeners = new Set<(value: T) => void>();

  constructor(private current: T) {}

  get value(): T {
    return this.current;
  }

  set(value: T): void {
    if (Object.is(value, this.current)) return;
    this.current = value;
    for (const listener of [...this.listeners]) listener(value);
  }

  /** For plain data: an equal value renders nothing. */
  setIfChanged(value: T): void {
    if (JSON.stringify(value) !== JSON.stringify(this.current)) this.set(value);
  }

  /** Returns what ends the subscription. */
  subscribe(listener: (value: T) => void): () => void {
    this.listeners.add(listener);
    return () => this.listeners.delete(listener);
  }
}

export function useObservable<T>(observable: Observable<T>): T {
  return useSelected(observable, (value) => value);
}

/** Renders again only when the selected part changes. `select` must not depend on the rendering. */
export function useSelected<T, Part>(observable: Observable<T>, select: (value: T) => Part): Part {
  const [part, setPart] = useState(select(observable.value));
  useEffect(() => {
    // It may have changed between the first rendering and this effect.
    setPart(select(observable.value));
    return observable.subscribe((value) => setPart(select(value)));
  }, [observable]);
  return part;
}
