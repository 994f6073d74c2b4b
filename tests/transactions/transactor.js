// transactor.js HOST:PORT,...: runs the commands of driver.py with kafkajs.
'use strict'

const { createRequire } = require('node:module')
const path = require('node:path')
const readline = require('node:readline')

const CACHE = path.resolve(process.env.CACHE || path.join(process.env.HOME, '.cache/millstream'))
const { Kafka, logLevel } = createRequire(path.join(CACHE, 'node/'))('kafkajs')

const kafka = new Kafka({ brokers: process.argv[2].split(','), logLevel: logLevel.NOTHING })
const producers = new Map()
const transactions = new Map()

const commands = {
  async init(name, transactionalId, timeout) {
    const producer = kafka.producer({ transactionalId, transactionTimeout: Number(timeout), idempotent: true, maxInFlightRequests: 1 })
    await producer.connect()
    producers.set(name, producer)
  },
  async begin(name) {
    transactions.set(name, await producers.get(name).transaction())
  },
  async send(name, topic, partition, value) {
    await transactions.get(name).send({ topic, messages: [{ partition: Number(partition), value }] })
  },
  async offsets(name, consumerGroupId, topic, offset) {
    await transactions.get(name).sendOffsets({ consumerGroupId, topics: [{ topic, partitions: [{ partition: 0, offset }] }] })
  },
  commit: name => transactions.get(name).commit(),
  abort: name => transactions.get(name).abort(),
  async read(topic, wanted) {
    const consumer = kafka.consumer({ groupId: `${topic}-reader-${wanted}`, readUncommitted: false, maxWaitTimeInMs: 100 })
    await consumer.subscribe({ topic, fromBeginning: true })
    const values = []
    await new Promise((resolve, reject) => {
      const eachMessage = async ({ partition, message }) => {
        if (partition !== Number(wanted)) return
        if (String(message.value) === 'end') resolve()
        else values.push(String(message.value))
      }
      consumer.run({ eachMessage }).catch(reject)
    })
    await consumer.disconnect()
    return values
  },
}

async function main() {
  for await (const line of readline.createInterface({ input: process.stdin })) {
    const [command, ...words] = line.split(' ')
    try {
      console.log('ok', ...((await commands[command](...words)) ?? []))
    } catch (error) {
      console.log('error', JSON.stringify(`${error.type} ${error.message}`))
    }
  }
  process.exit()
}

main()
