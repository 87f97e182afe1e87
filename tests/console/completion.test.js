// The editor's completion, and its search for the stage under the cursor. These need no browser.
import assert from 'node:assert/strict';
import { readFileSync } from 'node:fs';
import { join } from 'node:path';
import { test } from 'node:test';

import { complete } from '../../node/console/app/views/editor/completion.js';
import { placeAt } from '../../node/console/app/views/editor/place.js';

const pipeline = JSON.parse(readFileSync(join(import.meta.dirname, '../../docs/pipeline.schema.json')));
const schemas = { pipeline, uploads: { 'own.wasm': { properties: { colour: { enum: ['red'] } } } } };
const CURSOR = '‸';
const split = (marked) => ({ text: marked.replace(CURSOR, ''), cursor: marked.indexOf(CURSOR) });

test('the options fit the place of the cursor', async () => {
  for (const [marked, word, offered, missing] of [
    ['pipeline: p\nst‸', 'st', 'stages', 'pipeline variables'],
    ['stages:\n  s:\n    from: a\n    ‸\n    to: b', '', 'plugin on_error', 'from to stages sql'],
    ['stages:\n  s:\n    to: b\n    ‸', '', 'from sql', 'to'],
    ['stages:\n  s:\n    sql: SELECT a FROM t\n    ‸', '', 'to grace', 'from plugin sql'],
    ['stages: {s: {from: a, plu‸}}', 'plu', 'plugin plugins', 'from'],
    ['stages:\n  s:\n    plugin: builtin:‸', 'builtin:', 'builtin:jq', 'builtin:generate'],
    ['sources:\n  s: {plugin: "b‸"}', 'b', 'builtin:generate', 'builtin:jq'],
    ['stages:\n  s:\n    config:\n      ra‸\n    plugin: builtin:jq', 'ra', 'raw_input program', 'field'],
    [
      'stages:\n  s:\n    plugins:\n    - builtin:jq\n    - plugin: builtin:mask\n      config: {‸}',
      '',
      'hide',
      'program',
    ],
    ['plugins: {f: own.wasm}\nviews:\n  v: {plugin: f, config: {colour: ‸}}', '', 'red', 'colour'],
    ['plugins:\n  f:\n    file: builtin:jq\n    config: {tombstones: ‸}', '', 'keep drop', 'program'],
    ['topics:\n  mine:\nstages:\n  s:\n    from: [other, m‸]', 'm', 'mine other stored', 'm'],
    ['stages:\n  s:\n    on_error:\n      dead_letter: ‸', '', 'stored', 'skip'],
    ['stages:\n  s:\n    config:\n      program: |\n        {a: 1}\n    pl‸', 'pl', 'plugin', 'program'],
    ['stages:\n  s:\n    from: a # ‸', 'a # ', '', 'stored plugin'],
  ]) {
    const { text, cursor } = split(marked);
    const { from, options } = await complete({ text, cursor, schemas, findTopics: async () => ['stored'] });
    const has = (label) => options.some((option) => option.label === label);
    const found = [text.slice(from, cursor), offered.split(' ').filter(has).join(' '), missing.split(' ').filter(has)];
    assert.deepEqual(found, [word, offered, []], marked);
  }
});

test('the stage under the cursor is tried', () => {
  const file = `plugins:
  shared: {file: builtin:jq, config: {program: .C}}
stages:
  one: {from: [a, b], plugin: builtin:mask, to: A}
  two:
    from: c
    plugins:
      - shared
      - plugin: builtin:jq
        config:
          program: |
            {from: .B}
topics: {D: }
`;
  const placeOf = (letter) => {
    const { stage, topics, index } = placeAt(file, file.indexOf(letter), undefined);
    return `${stage} ${topics} ${index}`;
  };
  assert.deepEqual([...'ABCD'].map(placeOf), ['one a,b 0', 'two c 1', 'two c 0', 'two c 0']);
});
