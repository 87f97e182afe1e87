// Finds the fields of JSON as parts of its text, so numbers keep their digits. A field's path has names with dots
// between them, or is a JSON Pointer.

/** The last string may lack its closing quote. */
const TOKENS = /"(?:[^"\\]|\\.)*"?|[{}[\]]|[^\s{}[\],:"]+/g;
const DEPTH_MAX = 32;

/** @param {string} name */
const stepOf = (name) => `/${name.replaceAll('~', '~0').replaceAll('/', '~1')}`;

/**
 * Returns the JSON of each field by its pointer, and no fields if the text is not JSON.
 * @param {string} text @param {boolean} isCut true if the text is only a beginning: incomplete fields are left out
 */
export function fieldsOf(text, isCut) {
  /** @type {Map<string, string>} */
  const fields = new Map();
  /** The containers around a token. @type {{pointer: string, start: number, items: number}[]} */
  const open = [];
  /** @type {string | undefined} */
  let name;
  try {
    if (!isCut) JSON.parse(text);
    for (const { 0: token, index: start } of text.matchAll(TOKENS)) {
      const parent = open.at(-1);
      const end = start + token.length;
      const isKept = open.length <= DEPTH_MAX;
      if (parent && (token === '}' || token === ']')) {
        open.pop();
        if (open.length === 0) break;
        if (isKept) fields.set(parent.pointer, text.slice(parent.start, end));
      } else if (isCut && end >= text.length - Number(text.endsWith('\\'))) {
        break;
      } else if (parent && text[parent.start] === '{' && name === undefined) {
        name = JSON.parse(token);
      } else {
        const pointer = parent ? parent.pointer + stepOf(name ?? String(parent.items++)) : '';
        name = undefined;
        if (token === '{' || token === '[') open.push({ pointer, start, items: 0 });
        else if (!parent) break;
        else if (isKept) fields.set(pointer, withoutNeedlessEscapes(token));
      }
    }
  } catch {
    fields.clear();
  }
  return fields;
}

/** Throws if the token is not JSON. @param {string} token */
function withoutNeedlessEscapes(token) {
  const value = JSON.parse(token);
  return typeof value === 'string' ? JSON.stringify(value) : token;
}

/** `a.b` also finds a field whose name has that dot. @param {Map<string, string>} fields @param {string} path */
export function fieldAt(fields, path) {
  if (path.startsWith('/')) return fields.get(path);
  return fields.get(path.split('.').map(stepOf).join('')) ?? fields.get(stepOf(path));
}

/** Returns the path with dots, unless that would be ambiguous. @param {string} pointer */
export const pathOf = (pointer) => (/^(\/[^/.~]+)+$/.test(pointer) ? pointer.slice(1).replaceAll('/', '.') : pointer);
