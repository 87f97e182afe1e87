// A value that lives outside components, and renders those that use it again when it changes.
import { useLayoutEffect, useState } from '../vendor/preact.js';

/** @template T */
export class Store {
  /** @type {Set<(value: T) => void>} */
  #listeners = new Set();

  /** @param {T} value */
  constructor(value) {
    this.value = value;
  }

  /** @param {T} value */
  set(value) {
    if (value === this.value) return;
    this.value = value;
    [...this.#listeners].forEach((listener) => listener(value));
  }

  /** Returns the function that ends the subscription. @param {(value: T) => void} listener */
  subscribe(listener) {
    this.#listeners.add(listener);
    return () => void this.#listeners.delete(listener);
  }
}

/** @template T @param {Store<T>} store */
export function useStore(store) {
  const [, setSeen] = useState(() => store.value);
  useLayoutEffect(() => {
    setSeen(() => store.value);
    return store.subscribe((value) => setSeen(() => value));
  }, [store]);
  return store.value;
}
