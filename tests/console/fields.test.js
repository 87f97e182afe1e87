// The fields that the record list finds in JSON. This needs no node and no browser.
import assert from 'node:assert/strict';
import { test } from 'node:test';

import { fieldAt, fieldsOf, pathOf } from '../../node/console/app/views/records/fields.js';

const TEXT = String.raw`{"n": 1.10e400, "a": {"b": [9007199254740993, {"c": null}]}, "a.b": "\u00e9\"}\\", "": {"~/": true}}`;

test('each field has a path of its own, and keeps its digits', () => {
  const fields = fieldsOf(TEXT, false);
  const found = ['n', 'a.b.0', 'a.b.1', '/a.b', '//~0~1', 'constructor'].map((path) => fieldAt(fields, path));
  assert.deepEqual(found, ['1.10e400', '9007199254740993', '{"c": null}', '"é\\"}\\\\"', 'true', undefined]);
  for (const [pointer, json] of fields) assert.equal(fieldAt(fields, pathOf(pointer)), json);
});

test('the beginning of a record has only whole fields', () => {
  const whole = fieldsOf(TEXT, false);
  let known = 0;
  for (let length = 0; length <= TEXT.length; length++) {
    const fields = fieldsOf(TEXT.slice(0, length), true);
    for (const [pointer, json] of fields) assert.equal(json, whole.get(pointer));
    assert.ok(fields.size >= known, TEXT.slice(0, length));
    known = fields.size;
  }
  assert.equal(known, whole.size);
});

test('other values have no fields', () => {
  for (const text of ['', '7', '"a"', '{"a": 1', '[INFO] started', '} {']) {
    assert.equal(fieldsOf(text, false).size + fieldsOf(text, true).size, 0, text);
  }
});
