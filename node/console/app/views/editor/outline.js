// Finds the keys and values of a pipeline file, and the place of the cursor in it. The file is being typed, so this
// accepts any text. It only guides completion: the node parses the file.

/** @typedef {(string | number)[]} Path The keys and list indexes that lead to a value. */
/** @typedef {{path: Path, value?: string, from: number}} Entry A key, or a scalar if it has a value. */
/**
 * @typedef {object} Context
 * @property {Path} path For a key, the path of its mapping.
 * @property {'key' | 'value' | 'item' | 'text'} role An item of a list may become a key or a value. Text is a comment,
 *   or a further line of a scalar.
 * @property {number} from The start of the word that is being typed.
 */

const BLOCK_KEY = /^("[^"]*"|'[^']*'|[^\s"'{[#][^#]*?) *:(?:[ \t]+|$)/;
const FLOW_TOKEN =
  /\s+|#.*|[{}[\],]|"(?:[^"\\]|\\[^])*"?|'(?:[^']|'')*'?|:(?=[\s{["'])|(?:[^\s{}[\],:]|:(?![\s{[])| (?=[^\s#]))+|[^]/y;

/** @param {string} text */
const unquote = (text) => text.trim().replace(/^["']|["']$/g, '');

class Scanner {
  /** @type {Entry[]} */
  entries = [];
  /** @type {Context} */
  context = { path: [], role: 'key', from: 0 };
  /** @type {{indent: number, step: string | number}[]} */
  open = [];
  /** Lines with more indentation than this continue a scalar. */
  scalarIndent = Infinity;

  /** @param {string} text */
  constructor(text) {
    this.text = text;
    for (let from = 0; from <= text.length;) from = this.line(from) + 1;
  }

  get path() {
    return this.open.map(({ step }) => step);
  }

  /** @param {number} from */
  lineEnd(from) {
    const end = this.text.indexOf('\n', from);
    return end < 0 ? this.text.length : end;
  }

  /** @param {number} indent */
  closeFrom(indent) {
    this.open = this.open.filter((open) => open.indent < indent);
  }

  /**
   * Reads the line that begins here, and returns its end.
   * @param {number} from
   */
  line(from) {
    const end = this.lineEnd(from);
    const isLast = end === this.text.length;
    let indent = this.text.slice(from, end).search(/[^ ]|$/);
    const rest = () => this.text.slice(from + indent, end);
    if (indent > this.scalarIndent || rest().startsWith('#') || (rest() === '' && !isLast)) {
      this.context = { path: this.path, role: 'text', from: end };
      return end;
    }
    this.scalarIndent = Infinity;
    /** @type {Context['role']} */
    let role = 'key';
    for (let dash; (dash = /^-(?: +|$)/.exec(rest())); indent += dash[0].length) {
      this.openItem(indent);
      role = 'item';
    }
    if (role === 'key') this.closeFrom(indent);
    const key = BLOCK_KEY.exec(rest());
    // At the cursor, `builtin:` is the start of a value.
    if (key && !(isLast && key[0].endsWith(':'))) {
      this.open.push({ indent, step: unquote(key[1] ?? '') });
      this.entries.push({ path: this.path, from: from + indent });
      indent += key[0].length;
      role = 'value';
    }
    return this.value(from + indent, end, role);
  }

  /** @param {number} indent */
  openItem(indent) {
    this.closeFrom(indent + 1);
    const last = this.open.at(-1);
    if (last?.indent === indent && typeof last.step === 'number') last.step += 1;
    else this.open.push({ indent, step: 0 });
  }

  /**
   * Reads what follows a key or a dash, and returns the end of its last line.
   * @param {number} from
   * @param {number} end
   * @param {Context['role']} role
   */
  value(from, end, role) {
    const text = this.text.slice(from, end);
    if (/^[{[]/.test(text)) return this.lineEnd(this.flow(from));
    const scalar = text.replace(/(^|\s)#.*/, '');
    this.context = { path: this.path, role: scalar === text ? role : 'text', from };
    if (scalar !== '' && role !== 'key') {
      this.entries.push({ path: this.path, value: unquote(scalar), from });
      this.scalarIndent = this.open.at(-1)?.indent ?? Infinity;
    }
    return end;
  }

  /**
   * Reads a collection in braces or brackets, and returns its end.
   * @param {number} start
   */
  flow(start) {
    /** @type {{step?: string | number, word?: Entry}[]} A mapping has no step until the colon of a key. */
    const frames = [];
    const path = () => [...this.path, ...frames.flatMap(({ step }) => step ?? [])];
    let from = start;
    do {
      FLOW_TOKEN.lastIndex = from;
      const token = FLOW_TOKEN.exec(this.text)?.[0] ?? '';
      const frame = frames.at(-1) ?? {};
      let isWord = false;
      if (token === '{' || token === '[') frames.push(token === '[' ? { step: 0 } : {});
      else if (token === '}' || token === ']') frames.pop();
      else if (token === ',') frame.step = typeof frame.step === 'number' ? frame.step + 1 : undefined;
      else if (token === ':' && frame.step === undefined) {
        frame.step = frame.word?.value ?? '';
        this.entries.push({ path: path(), from: frame.word?.from ?? from });
      } else if (/^[^\s#]/.test(token)) {
        isWord = true;
        frame.word = { path: path(), value: unquote(token), from };
        if (frame.step !== undefined) this.entries.push(frame.word);
      }
      const role = frames.at(-1)?.step === undefined ? 'key' : 'value';
      const isText = frames.length === 0 || token.startsWith('#');
      this.context = { path: path(), role: isText ? 'text' : role, from: isWord ? from : from + token.length };
      from += token.length;
    } while (frames.length > 0 && from < this.text.length);
    return from;
  }
}

/**
 * Returns the keys and scalars of a file, in its order.
 * @param {string} text
 */
export const entriesOf = (text) => new Scanner(text).entries;

/**
 * Returns the place that the cursor has in the file's structure.
 * @param {string} text
 * @param {number} cursor
 */
export const contextAt = (text, cursor) => new Scanner(text.slice(0, cursor)).context;

/**
 * @param {Path} path
 * @param {Path} start
 */
export const startsWith = (path, start) => start.every((step, at) => path[at] === step);

/**
 * Returns the scalar at a path.
 * @param {Entry[]} entries
 * @param {Path} path
 */
export function valueAt(entries, path) {
  const isAt = (/** @type {Entry} */ entry) => entry.path.length === path.length && startsWith(entry.path, path);
  return entries.find((entry) => entry.value !== undefined && isAt(entry))?.value;
}

/**
 * Returns the keys of the mapping at a path.
 * @param {Entry[]} entries
 * @param {Path} path
 */
export function keysAt(entries, path) {
  const keys = entries.filter((entry) => entry.value === undefined && entry.path.length === path.length + 1);
  return keys.filter((key) => startsWith(key.path, path)).map((key) => String(key.path.at(-1)));
}

/**
 * Returns the component of a plugin: a path, or `builtin:NAME`.
 * @param {Entry[]} entries
 * @param {string} plugin The name by which a part refers to it.
 */
export function fileOf(entries, plugin) {
  return valueAt(entries, ['plugins', plugin, 'file']) ?? valueAt(entries, ['plugins', plugin]) ?? plugin;
}
