'use strict'

// Permissions. Only the suite `secure` has a cluster for these tests, and a topic that nobody may use.

const assert = require('node:assert')
const { test } = require('node:test')
const { PATIENCE_MS, kafka, makeTopic, send } = require('./broker')

const { PRIVATE } = process.env
const options = { timeout: PATIENCE_MS, skip: !PRIVATE && 'needs a secured cluster' }

test('a topic without permission is refused', options, async () => {
  const sent = send(PRIVATE, [{ value: 'x' }], { producer: { retry: { retries: 0 } } })
  await assert.rejects(sent, error => (error.type ?? error.cause?.type) === 'TOPIC_AUTHORIZATION_FAILED')
})

test('a group without permission is refused', options, async () => {
  const consumer = kafka.consumer({ groupId: 'private', retry: { retries: 0 } })
  const crashed = new Promise(resolve => consumer.on(consumer.events.CRASH, ({ payload }) => resolve(payload.error)))
  await consumer.connect()
  await consumer.subscribe({ topic: await makeTopic() })
  await consumer.run({ eachMessage: async () => {} })
  // kafkajs keeps the broker's reason to itself.
  assert.strictEqual((await crashed).name, 'KafkaJSGroupCoordinatorNotFound')
  await consumer.disconnect()
})
