'use strict'

const assert = require('node:assert')
const { test } = require('node:test')
const { setTimeout: pause } = require('node:timers/promises')
const { PATIENCE_MS, fresh, kafka, makeTopic, read, send, startConsumer, withAdmin } = require('./broker')

const options = { timeout: PATIENCE_MS }
const TIMEOUT_MS = 3000

// Begins a transaction. If `use` does not end it, it stays open: kafkajs does not abort it when it disconnects.
async function withTransaction(settings, use) {
  const producer = kafka.producer({ transactionalId: fresh('txn'), maxInFlightRequests: 1, idempotent: true, ...settings })
  await producer.connect()
  try {
    await use(await producer.transaction())
  } finally {
    await producer.disconnect()
  }
}

const toEach = (...values) => values.map((value, partition) => ({ value, partition }))

test('only committed records are read committed', options, async () => {
  const topic = await makeTopic(3)
  await withTransaction({}, async transaction => {
    await transaction.send({ topic, messages: toEach('a', 'b', 'c') })
    await transaction.abort()
  })
  await withTransaction({}, async transaction => {
    await transaction.send({ topic, messages: toEach('d', 'e', 'f') })
    await transaction.commit()
  })
  assert.deepStrictEqual((await read(topic, 3)).sort(), ['d', 'e', 'f'])
  assert.deepStrictEqual((await read(topic, 6, { readUncommitted: true })).sort(), ['a', 'b', 'c', 'd', 'e', 'f'])
})

test('offsets are committed with the records', options, async () => {
  const [source, target] = [await makeTopic(), await makeTopic()]
  await send(source, ['1', '2', '3', '4'].map(value => ({ value })))
  const reader = await startConsumer([source], { autoCommit: false })
  const { groupId } = reader
  const records = await reader.take(4)
  const transform = (count, end) =>
    withTransaction({}, async transaction => {
      const messages = records.slice(0, count).map(({ value }) => ({ value: `${value}${value}` }))
      await transaction.send({ topic: target, messages })
      const partitions = [{ partition: 0, offset: `${count}` }]
      await transaction.sendOffsets({ consumerGroupId: groupId, topics: [{ topic: source, partitions }] })
      await transaction[end]()
    })
  await transform(4, 'abort')
  await transform(2, 'commit')
  await reader.stop()
  // The end of a transaction is acknowledged before it reaches the group.
  const committed = async () => {
    const [found] = await withAdmin(admin => admin.fetchOffsets({ groupId, topics: [source] }))
    return found.partitions[0].offset
  }
  while ((await committed()) === '-1') await pause(50)
  assert.deepStrictEqual(await read(source, 2, { groupId }), ['3', '4'])
  assert.deepStrictEqual(await read(target, 2), ['11', '22'])
})

test('a second producer fences the first', options, async () => {
  const topic = await makeTopic()
  const transactionalId = fresh('txn')
  const sendTo = (transaction, value) => transaction.send({ topic, messages: [{ value }] })
  await withTransaction({ transactionalId }, async first => {
    await sendTo(first, 'first')
    await withTransaction({ transactionalId }, async second => {
      await assert.rejects(first.commit(), { type: 'INVALID_PRODUCER_EPOCH' })
      await sendTo(second, 'second')
      await second.commit()
    })
  })
  assert.deepStrictEqual(await read(topic, 1), ['second'])
})

test('an open transaction holds readers up until its timeout', options, async () => {
  const topic = await makeTopic()
  const began = Date.now()
  await withTransaction({ transactionTimeout: TIMEOUT_MS }, transaction =>
    transaction.send({ topic, messages: [{ value: 'open' }] }),
  )
  await send(topic, [{ value: 'later' }])
  assert.deepStrictEqual(await read(topic, 1), ['later'])
  const took = Date.now() - began
  // This deadline is the assertion: the default timeout is 60 s.
  assert.ok(took > TIMEOUT_MS && took < 55_000, `${took} ms`)
})
