// The formats of numbers and times.
import assert from 'node:assert/strict';
import { test } from 'node:test';

import {
  ago,
  bytes,
  compact,
  dateTime,
  duration,
  number,
  percent,
  sentence,
  time,
} from '../../node/console/app/lib/format.js';

test('numbers keep their meaning at the edges', () => {
  assert.equal(number('9223372036854775807'), '9,223,372,036,854,775,807');
  assert.deepEqual([null, 0, 0.001, 12.31, 999_999].map(compact), ['–', '0', '<0.01', '12.3', '1M']);
  assert.deepEqual([0, 999, 1536, 2 ** 30].map(bytes), ['0\u00a0B', '999\u00a0B', '1.5\u00a0KiB', '1\u00a0GiB']);
  assert.deepEqual([0.25, 1500, 90_000, 3 * 86_400_000].map(duration), [
    '250\u00a0µs',
    '1.5\u00a0s',
    '2\u00a0min',
    '3\u00a0days',
  ]);
  assert.equal(percent(0.125), '12.5%');
});

test('a time that no calendar has is shown as its number', () => {
  assert.deepEqual([dateTime(9e18), time(9e18)], ['9000000000000000000', '9000000000000000000']);
  assert.deepEqual([ago(0, 60_000), ago(60_000, 0), ago(0, 500)], ['1\u00a0min ago', 'in 1\u00a0min', 'just now']);
});

test('a name at the start of a message keeps its case', () => {
  assert.deepEqual(['the disk is full', 'log.dirs is empty'].map(sentence), ['The disk is full', 'log.dirs is empty']);
});
