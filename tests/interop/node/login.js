// kafkajs produces one record over SASL_SSL. Arguments: address, CA file, mechanism, user, password or token.
import { readFileSync } from 'node:fs'
import kafkajs from 'kafkajs'

const [address, ca, name, username, password] = process.argv.slice(2)
const sasl = { mechanism: name.toLowerCase(), username, password, oauthBearerProvider: async () => ({ value: password }) }
const ssl = { ca: [readFileSync(ca)] }
// The test's sessions are shorter than the default threshold of 10 s.
const producer = new kafkajs.Kafka({ brokers: [address], ssl, sasl, reauthenticationThreshold: 500, logLevel: 0 }).producer()
await producer.connect()
await producer.send({ topic: 'logins', messages: [{ value: 'x' }] })
await producer.disconnect()
console.log('ok')
