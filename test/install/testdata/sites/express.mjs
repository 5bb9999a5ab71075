// Without an argument, this logs Ada in and prints her cookie. With a cookie, it prints the user.
import { once } from 'node:events'
import { LoginStore } from 'baton-sdk/express'
import express from 'express'

const [cookie] = process.argv.slice(2)
const store = new LoginStore({ site: 'shop', user: session => session.user })
const server = express()
  .use(store.middleware({ secret: 'for the test', resave: false, saveUninitialized: false }))
  .get('/', (request, response) => {
    if (!cookie) request.session.user = 'ada'
    response.send(request.session.user)
  })
  .listen(0, '127.0.0.1')
await once(server, 'listening')
const response = await fetch(`http://127.0.0.1:${server.address().port}`, { headers: cookie && { cookie } })
const user = await response.text()
console.log(cookie ? user : response.headers.get('set-cookie').split(';')[0])
process.exit()
