import { useLayoutEffect, useState } from "preact/hooks";

/** A value outside the component tree that components can subscribe to with `useStore`. */
export class Store<T> {
  private readonly listeners = new Set<() => void>();
  constructor(private current: T) {}

  get value(): T {
    return this.current;
  }

  set(value: T): void {
    this.current = value;
    for (const listener of [...this.listeners]) listener();
  }

  subscribe(listener: () => void): () => void {
    this.listeners.add(listener);
    return () => void this.listeners.delete(listener);
  }
}

/** Return the store's value, and render again when it changes. */
export function useStore<T>(store: Store<T>): T {
  const [, setRendered] = useState(() => store.value);
  useLayoutEffect(() => {
    const update = () => setRendered(() => store.value);
    update();
    return store.subscribe(update);
  }, [store]);
  return store.value;
}
