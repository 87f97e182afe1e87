// The Headers of fetch. The host checks names and values.

export type HeadersInit = Iterable<readonly unknown[]> | Record<string, unknown>;

export class Headers {
  #pairs: [string, string][] = [];

  constructor(init?: HeadersInit | null) {
    if (!init) return;
    for (const [name, value] of Symbol.iterator in init ? init : Object.entries(init)) this.append(name, value);
  }

  append(name: unknown, value: unknown): void {
    this.#pairs.push([String(name).toLowerCase().toWellFormed(), String(value).trim().toWellFormed()]);
  }

  set(name: string, value: unknown): void {
    this.delete(name);
    this.append(name, value);
  }

  delete(name: string): void {
    const lower = name.toLowerCase();
    this.#pairs = this.#pairs.filter((pair) => pair[0] !== lower);
  }

  get(name: string): string | null {
    const values = this.#all(name.toLowerCase());
    return values.length > 0 ? values.join(", ") : null;
  }

  has(name: string): boolean {
    return this.get(name) !== null;
  }

  getSetCookie(): string[] {
    return this.#all("set-cookie");
  }

  entries(): IterableIterator<[string, string]> {
    const entries: [string, string][] = [];
    for (const [name, value] of this.#pairs.toSorted((a, b) => Number(a[0] > b[0]) - Number(a[0] < b[0]))) {
      const last = entries.at(-1);
      if (last?.[0] === name && name !== "set-cookie") last[1] += `, ${value}`;
      else entries.push([name, value]);
    }
    return entries.values();
  }

  keys(): IterableIterator<string> {
    return Array.from(this, (pair) => pair[0]).values();
  }

  values(): IterableIterator<string> {
    return Array.from(this, (pair) => pair[1]).values();
  }

  forEach(each: (value: string, name: string, headers: Headers) => void, self?: unknown): void {
    for (const [name, value] of this) each.call(self, value, name, this);
  }

  [Symbol.iterator](): IterableIterator<[string, string]> {
    return this.entries();
  }

  get [Symbol.toStringTag](): string {
    return "Headers";
  }

  #all(name: string): string[] {
    return this.#pairs.filter((pair) => pair[0] === name).map((pair) => pair[1]);
  }
}
