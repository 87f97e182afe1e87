// Values that the browser keeps between visits. Each path prefix has its own, because a proxy may serve several
// clusters from one origin.

/** @param {string} name */
export const storageKey = (name) => `millstream:${location.pathname.replace(/[^/]*$/, '')}:${name}`;

/** @param {string} name */
export function stored(name) {
  try {
    return localStorage.getItem(storageKey(name));
  } catch {
    return null;
  }
}

/** @param {string} name @param {string | null} value null deletes the value */
export function store(name, value) {
  try {
    if (value === null) localStorage.removeItem(storageKey(name));
    else localStorage.setItem(storageKey(name), value);
  } catch {
    // The browser's storage is full or switched off. The console works without it.
  }
}

/** Returns the names of the stored values that begin with `start`. @param {string} start */
export function storedNames(start) {
  try {
    const keys = Object.keys(localStorage).filter((key) => key.startsWith(storageKey(start)));
    return keys.map((key) => key.slice(storageKey('').length));
  } catch {
    return [];
  }
}
