// Prepares a script for `millstream plugin profile`: each function calls engine/profile.ts when it begins and ends.

import { SourceMap } from "node:module";
import { join, relative } from "node:path";
import { parse } from "acorn";
import { build } from "esbuild";
import { FOR_ENGINE } from "./bundle.js";
import { SDK } from "./install.js";

/** @import { AnyNode, Function as FunctionNode, ReturnStatement, YieldExpression } from "acorn" */
/** @typedef {{ at: number, text: string, label?: string }} Insertion A label applies from the insertion's line break on. */
/** @typedef {{ id: number, label: string }} Owner A function of the script. */

const LINE_BREAK = /\r\n|[\n\r\u2028\u2029]/g;
const NAME_LENGTH_MAX = 80;

/** @type {(name: "begin" | "end", id: number) => string} */
const call = (name, id) => `$inlined[${id}]||$${name}(${id})`;
/** With `thenCall`, it surrounds an expression. The comma keeps a function from getting the variable's name. */
const KEEP = "$result=(0,";
/** @type {typeof call} */
const thenCall = (name, id) => `),${call(name, id)},$result`;

/**
 * Returns the script with the profiler, and the table of engine/script.ts. Each line of the new script belongs to one
 * function, and the table has that function's name and place.
 * @param {{ script: string, map: string }} bundled
 */
export async function withProfiler({ script, map }) {
  const { outputFiles } = await build({
    ...FOR_ENGINE,
    entryPoints: [join(SDK, "engine/profile.ts")],
    tsconfigRaw: {},
  });
  /** @type {Record<number, [column: number, label: string][]>} */
  const lines = {};
  // A directive works only as the first statement.
  const parts = [script.startsWith('"use strict"') ? '"use strict";' : "", outputFiles[0].text];
  let line = outputFiles[0].text.match(LINE_BREAK)?.length ?? 0;
  let current = "";
  let copied = 0;
  const { insertions, functionCount } = insertionsFor(script, new SourceMap(JSON.parse(map)));
  for (const { at, text, label } of insertions) {
    const source = script.slice(copied, at);
    for (const _ of source.match(LINE_BREAK) ?? []) lines[++line] = [[0, current]];
    if (label !== undefined) {
      current = label;
      lines[++line] = [[0, current]];
    }
    parts.push(source, text);
    copied = at;
  }
  parts.push(script.slice(copied), `\n$profile(module.exports.default,${functionCount});`);
  return { script: parts.join(""), lines: JSON.stringify(lines) };
}

/**
 * Returns the insertions in the order of the script.
 * @param {string} script
 * @param {SourceMap} map
 */
function insertionsFor(script, map) {
  /** @type {Insertion[]} */
  const insertions = [];
  let functionCount = 0;
  /** @type {(node: AnyNode) => string} The bundler renames variables, and the map has their first names. */
  const textOf = (node) =>
    (node.type === "Identifier" && Reflect.get(entryOf(node, map), "name")) ||
    script.slice(node.start, Math.min(node.end, node.start + NAME_LENGTH_MAX));
  /** @type {(node: AnyNode, owner: Owner, name?: string) => void} */
  const visit = (node, owner, name) => {
    if ("params" in node) {
      for (const parameter of node.params) visit(parameter, owner);
      const place = placeOf(node, map);
      const title = name ?? (node.id ? textOf(node.id) : "(anonymous)");
      const inner = { id: ++functionCount, label: place ? `${title} (${place})`.replace(/[;\s]/g, " ") : "" };
      const [begin, end] = endsOf(node, inner.id);
      insertions.push({ ...begin, label: inner.label });
      visit(node.body, inner);
      insertions.push({ ...end, label: owner.label });
    } else if (node.type === "ReturnStatement") {
      leave(node, owner);
    } else if (node.type === "YieldExpression") {
      // A generator continues as a function begins. The bundler has turned each `await` into a `yield`.
      insertions.push({ at: node.start, text: `(${KEEP}` });
      leave(node, owner);
      insertions.push({ at: node.end, text: `${thenCall("begin", owner.id)})` });
    } else {
      for (const child of childrenOf(node)) visit(child, owner, nameOf(child, node, textOf, name));
    }
  };
  /** @type {(node: ReturnStatement | YieldExpression, owner: Owner) => void} */
  const leave = ({ type, start, argument }, owner) => {
    const keywordEnd = start + (type === "ReturnStatement" ? "return" : "yield").length;
    insertions.push({ at: argument?.start ?? keywordEnd, text: `(${KEEP}${argument ? "" : "void 0"}` });
    if (argument) visit(argument, owner);
    insertions.push({ at: argument?.end ?? keywordEnd, text: `${thenCall("end", owner.id)})` });
  };
  visit(parse(script, { ecmaVersion: "latest", locations: true }), { id: 0, label: "" });
  return { insertions, functionCount };
}

/** @type {(node: AnyNode) => AnyNode[]} */
const childrenOf = (node) =>
  Object.values(node)
    .flat()
    .filter((child) => typeof child?.type === "string")
    .sort((a, b) => a.start - b.start);

/**
 * Returns the insertions at the two ends of a function's body.
 * @param {FunctionNode} node
 * @param {number} id
 * @returns {Insertion[]}
 */
function endsOf({ body }, id) {
  if (body.type !== "BlockStatement") {
    return [
      { at: body.start, text: `(\n${call("begin", id)},${KEEP}` },
      { at: body.end, text: `${thenCall("end", id)}\n)` },
    ];
  }
  const directive = body.body.findLast((statement) => "directive" in statement);
  return [
    { at: directive?.end ?? body.start + 1, text: `;\n${call("begin", id)};` },
    { at: body.end - 1, text: `;${call("end", id)}\n` },
  ];
}

/**
 * Returns the name that a function or class gets from the code around it.
 * @param {AnyNode} node
 * @param {AnyNode} parent
 * @param {(node: AnyNode) => string} text
 * @param {string | undefined} parentName
 */
function nameOf(node, parent, text, parentName) {
  switch (parent.type) {
    case "VariableDeclarator":
      return text(parent.id);
    case "AssignmentExpression":
      return text(parent.left);
    case "Property":
      return text(parent.key);
    case "ClassDeclaration":
    case "ClassExpression":
      return node === parent.body ? (parentName ?? parent.id?.name) : undefined;
    case "ClassBody":
      return parentName;
    case "MethodDefinition":
    case "PropertyDefinition":
      return parentName ? `${parentName}.${text(parent.key)}` : text(parent.key);
    default:
      return undefined;
  }
}

/** @type {(node: AnyNode, map: SourceMap) => ReturnType<SourceMap["findEntry"]>} */
const entryOf = ({ loc }, map) => map.findEntry((loc?.start.line ?? 1) - 1, loc?.start.column ?? 0);

/**
 * Returns a text like `plugin.ts:12` or `zod/v4/core/parse.js:7`, or nothing for a helper of the bundler.
 * @param {AnyNode} node
 * @param {SourceMap} map
 */
function placeOf(node, map) {
  const entry = entryOf(node, map);
  if (!("originalSource" in entry) || !entry.originalSource) return undefined;
  const inSdk = relative(SDK, entry.originalSource);
  const path = inSdk.startsWith("src") ? join("millstream-sdk", inSdk) : entry.originalSource;
  return `${path.replace(/.*node_modules\//, "")}:${entry.originalLine + 1}`;
}
