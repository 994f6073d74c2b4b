// The kafkajs client of authentication.sh.
'use strict'

const assert = require('node:assert/strict')
const { randomUUID } = require('node:crypto')
const { readFileSync } = require('node:fs')
const { createRequire } = require('node:module')
const path = require('node:path')

const { CACHE, SECRETS, PASSWORD, SASL_BROKER, MUTUAL_BROKER } = process.env
const { Kafka, logLevel } = createRequire(path.resolve(CACHE, 'node/package.json'))('kafkajs')
const secret = name => readFileSync(path.join(SECRETS, name), 'utf8')
const topic = 'logins'

function connection(mechanism, password) {
  const ca = secret('ca.pem')
  if (mechanism === 'mutual-TLS') {
    return { brokers: [MUTUAL_BROKER], ssl: { ca, cert: secret('alice.pem'), key: secret('alice.key') } }
  }
  const oauthBearerProvider = async () => ({ value: secret('token') })
  return { brokers: [SASL_BROKER], ssl: { ca }, sasl: { mechanism, username: 'alice', password, oauthBearerProvider } }
}

async function roundTrip(mechanism, password) {
  const kafka = new Kafka({ ...connection(mechanism, password), connectionTimeout: 10000, logLevel: logLevel.NOTHING })
  const value = randomUUID()
  const producer = kafka.producer()
  await producer.connect()
  await producer.send({ topic, messages: [{ value }] })
  await producer.disconnect()
  const consumer = kafka.consumer({ groupId: value, maxWaitTimeInMs: 10 })
  await consumer.connect()
  await consumer.subscribe({ topic, fromBeginning: true })
  await new Promise(found => consumer.run({ eachMessage: async ({ message }) => `${message.value}` === value && found() }))
  await consumer.disconnect()
}

async function main() {
  setTimeout(() => assert.fail('timed out'), 60000)
  for (const mechanism of ['PLAIN', 'SCRAM-SHA-256', 'SCRAM-SHA-512', 'OAUTHBEARER', 'mutual-TLS']) {
    await roundTrip(mechanism, PASSWORD)
    console.log('ok', mechanism)
  }
  await assert.rejects(roundTrip('SCRAM-SHA-512', 'wrong'), /invalid credentials/)
  console.log('ok wrong password')
  process.exit(0)
}

main()
