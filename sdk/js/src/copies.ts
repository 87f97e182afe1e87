// The copies of a record's parts that a plugin has got. lost-changes.ts looks at them.

export interface Copy {
  data: unknown;
  earlier: Copy | undefined;
  /** The result of `json()` has none. */
  part?: "key" | "value" | "headers" | undefined;
  watcher?: Watcher;
}

/**
 * To compare a copy with its record takes longer than to parse it, and a proxy is slow to write as JSON. So `json()` returns
 * proxies while the plugin keeps its values, and plain objects while it replaces them. Only the speed depends on that.
 */
export const watching = { isOn: false };

export function watch(data: object, earlier: Copy | undefined): Copy {
  const watcher = new Watcher();
  return { data: new Proxy(data, watcher), earlier, watcher };
}

type Fields = Record<string | symbol, unknown>;

/** Notes the first write at any depth. An inner object is replaced by its proxy when it is first read. */
class Watcher implements ProxyHandler<Fields> {
  // They are only declared, because an object without fields is made faster.
  declare isTouched?: boolean;
  declare proxies?: WeakSet<object>;

  get(target: Fields, name: string | symbol, receiver?: unknown): unknown {
    if (this.isTouched) return Reflect.get(target, name, receiver);
    const value = target[name];
    if (typeof value !== "object" || value === null || this.proxies?.has(value) || !Object.hasOwn(target, name))
      return value;
    const proxy = new Proxy(value, this);
    target[name] = proxy;
    this.proxies ??= new WeakSet();
    this.proxies.add(proxy);
    return proxy;
  }

  getOwnPropertyDescriptor(target: Fields, name: string | symbol) {
    if (!this.isTouched) this.get(target, name);
    return Reflect.getOwnPropertyDescriptor(target, name);
  }
}

for (const trap of ["set", "defineProperty", "deleteProperty", "preventExtensions", "setPrototypeOf"] as const) {
  Reflect.set(Watcher.prototype, trap, function (this: Watcher, ...args: unknown[]) {
    this.isTouched = true;
    return Reflect.apply(Reflect[trap], undefined, args);
  });
}
