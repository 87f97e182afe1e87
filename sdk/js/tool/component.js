// Edits components in their binary format: adds data files, and links engine/text.wat.

/** The magic number, and the version of components. */
const PREAMBLE = Buffer.from([0, 0x61, 0x73, 0x6d, 0x0d, 0, 1, 0]);
const SECTION = {
  custom: 0,
  coreModule: 1,
  coreInstance: 2,
  component: 4,
  instance: 5,
  alias: 6,
  type: 7,
  canon: 8,
  import: 10,
  export: 11,
};

/** @type {(value: number) => number[]} */
const leb128 = (value) => (value < 128 ? [value] : [(value & 127) | 128, ...leb128(value >>> 7)]);

/** @type {(text: string) => number[]} */
const name = (text) => [...leb128(Buffer.byteLength(text)), ...Buffer.from(text)];

/** @type {(id: number, payload: Uint8Array) => Buffer} */
const section = (id, payload) => Buffer.concat([Buffer.from([id, ...leb128(payload.length)]), payload]);

/** @type {(id: number, ...items: number[][]) => Buffer} */
const listSection = (id, ...items) => section(id, Buffer.from([items.length, ...items.flat()]));

/** @type {(path: string, text: string) => Buffer} */
export const dataFile = (path, text) =>
  section(SECTION.custom, Buffer.concat([Buffer.from(name(`millstream:file:${path}`)), Buffer.from(text)]));

/**
 * Returns the top-level sections, each with its id as the first byte.
 * @param {Buffer} component
 */
function sectionsOf(component) {
  const sections = [];
  for (let at = PREAMBLE.length; at < component.length;) {
    const start = at++;
    let size = 0;
    for (let shift = 0, hasMore = true; hasMore; shift += 7) {
      size |= (component[at] & 127) << shift;
      hasMore = component[at++] >= 128;
    }
    at += size;
    sections.push(component.subarray(start, at));
  }
  return sections;
}

const [BYTES, OPTIONAL_STRING, STRING, U32, BOOL] = [0, 1, 0x73, 0x79, 0x7f];

/** @type {[name: string, parameters: Record<string, number>, result: number][]} As in engine.wit. */
const TEXT_FUNCTIONS = [
  ["decode", { bytes: BYTES }, OPTIONAL_STRING],
  ["encode", { text: STRING }, BYTES],
  ["has-long-integer", { json: STRING }, BOOL],
  ["equal", { a: BYTES, b: BYTES }, BOOL],
  ["ascii", { bytes: BYTES }, STRING],
  ["index", { records: BYTES }, BYTES],
  ["pack", { records: BYTES, steps: STRING, delta: U32 }, BYTES],
];

/**
 * Wraps the module of text.wat in a component with the functions of the interface `text`.
 * @param {Uint8Array} module
 */
function textComponent(module) {
  /** @type {(sort: number, field: string) => number[]} */
  const coreExport = (sort, field) => [0, sort, 1, 0, ...name(field)];
  /** @type {(coreFunction: number, type: number) => number[]} With the options (memory 0) and (realloc 0). */
  const lift = (coreFunction, type) => [0, 0, coreFunction, 2, 3, 0, 4, 0, type];
  return Buffer.concat([
    PREAMBLE,
    section(SECTION.coreModule, module),
    listSection(SECTION.coreInstance, [0, 0, 0]),
    listSection(
      SECTION.alias,
      coreExport(2, "memory"),
      coreExport(0, "realloc"),
      ...TEXT_FUNCTIONS.map(([field]) => coreExport(0, field)),
    ),
    listSection(
      SECTION.type,
      [0x70, 0x7d], // BYTES
      [0x6b, STRING], // OPTIONAL_STRING
      ...TEXT_FUNCTIONS.map(([, parameters, result]) => {
        const items = Object.entries(parameters).map(([field, type]) => [...name(field), type]);
        return [0x40, items.length, ...items.flat(), 0, result];
      }),
    ),
    listSection(SECTION.canon, ...TEXT_FUNCTIONS.map((_, index) => lift(index + 1, index + 2))),
    listSection(SECTION.export, ...TEXT_FUNCTIONS.map(([field], index) => [0, ...name(field), 1, index, 0])),
  ]);
}

/**
 * Replaces the import of `text` by an instance, which takes its index. The nested components move to the front, so that
 * they keep their indices, too.
 * @param {Buffer} engine
 * @param {Uint8Array} module
 */
export function linkText(engine, module) {
  const sections = sectionsOf(engine);
  const nested = sections.filter((each) => each[0] === SECTION.component);
  const rest = sections.filter((each) => each[0] !== SECTION.component);
  const onlyText = Buffer.from([1, 0, ...name("millstream:js/text")]);
  const index = rest.findIndex((each) => each[0] === SECTION.import && each.indexOf(onlyText) === 2);
  if (index < 0) throw new Error("componentize-qjs has made an unknown layout: use the version that the SDK names");
  rest[index] = listSection(SECTION.instance, [0, nested.length, 0]);
  return Buffer.concat([PREAMBLE, ...nested, section(SECTION.component, textComponent(module)), ...rest]);
}
