// writer.js BROKERS URLS: evolves a schema of each format with kafkajs's registry client, and prints each version that it
// has written. When its input ends, it reads all records back through each registry.
'use strict'

const assert = require('node:assert/strict')
const { createRequire } = require('node:module')
const path = require('node:path')
const { setTimeout: sleep } = require('node:timers/promises')

const load = createRequire(path.join(process.env.CACHE, 'node/'))
const { Kafka, logLevel } = load('kafkajs')
const { SchemaRegistry } = load('@kafkajs/confluent-schema-registry')

const [brokers, urls] = process.argv.slice(2).map(list => list.split(','))
const VERSIONS_MAX = 200
const names = version => Array.from({ length: version }, (_, index) => `f${index + 1}`)
const record = version => Object.fromEntries(names(version).map(name => [name, version]))
const SCHEMAS = {
  AVRO: fields => JSON.stringify({
    type: 'record', name: 'Event', namespace: 'shop', fields: fields.map(name => ({ name, type: 'int', default: 0 })),
  }),
  PROTOBUF: fields => `syntax = "proto3"; message Event { ${fields.map((name, index) => `int32 ${name} = ${index + 1};`).join(' ')} }`,
  JSON: fields => JSON.stringify({
    type: 'object', additionalProperties: false, properties: Object.fromEntries(fields.map(name => [name, { type: 'integer' }])),
  }),
}
const topicOf = type => `js-${type.toLowerCase()}`

// The client takes one URL. Only an unavailable registry is a reason to try the next.
async function withRegistry(registries, call) {
  for (let attempt = 0; ; attempt++) {
    try {
      return await call(registries[attempt % registries.length])
    } catch (error) {
      if (error.name !== 'ResponseError' || (error.status < 500 && !/ECONN|hang up/.test(error.message)) || attempt > 600) throw error
      await sleep(100)
    }
  }
}

async function main() {
  const kafka = new Kafka({ brokers, logLevel: logLevel.NOTHING, retry: { retries: 200, maxRetryTime: 500 } })
  const connect = () => urls.map(host => new SchemaRegistry({ host, retry: { retries: 0 } }))
  const [producer, registries] = [kafka.producer({ idempotent: true, maxInFlightRequests: 1 }), connect()]
  let [isDone, count] = [false, 0]
  const ended = new Promise(resolve => process.stdin.on('end', resolve).resume()).then(() => { isDone = true })
  await producer.connect()
  while (!isDone && count < VERSIONS_MAX) {
    count++
    for (const [type, schema] of Object.entries(SCHEMAS)) {
      const value = await withRegistry(registries, async registry => {
        const options = { subject: `${topicOf(type)}-value`, updateCompatibility: false }
        const { id } = await registry.register({ type, schema: schema(names(count)) }, options)
        return registry.encode(id, record(count))
      })
      await producer.send({ topic: topicOf(type), messages: [{ key: String(count), value }] })
    }
    console.log(count)
    await Promise.race([ended, sleep(50 * count)])
  }
  await Promise.all([ended, producer.disconnect()])

  const [consumer, seen, messages] = [kafka.consumer({ groupId: 'js' }), new Set(), []]
  await consumer.connect()
  await consumer.subscribe({ topics: Object.keys(SCHEMAS).map(topicOf), fromBeginning: true })
  await new Promise(resolve => consumer.run({
    eachMessage: async ({ topic, message }) => {
      messages.push(message)
      if (seen.add(`${topic} ${message.key}`).size === 3 * count) resolve()
    },
  }))
  for (const registry of connect()) {
    for (const { key, value } of messages) {
      assert.deepEqual({ ...await withRegistry([registry], it => it.decode(value)) }, record(Number(key)))
    }
  }
}

main().then(() => process.exit(0), error => {
  console.error(error)
  process.exit(1)
})
