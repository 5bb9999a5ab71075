// A Socket.IO server with the recovery that its documentation recommends.
//
//   node socketio.mjs PORT
//   node socketio.mjs PORT rooms   relays cursors within rooms, without any recovery
import { Server } from 'socket.io'

const relays = process.argv[3] === 'rooms'
let said = 0
const io = new Server(Number(process.argv[2]), {
  ...(!relays && { connectionStateRecovery: {} }),
  transports: ['websocket'],
})
io.on('connection', socket => {
  if (relays) {
    const { room } = socket.handshake.query
    socket.join(room)
    return socket.on('cursor', value => socket.to(room).emit('cursor', value, socket.id))
  }
  socket.join('room')
  socket.on('echo', (payload, ack) => ack(payload))
  socket.on('say', (n, ack) => {
    said++
    io.to('room').emit('said', n)
    ack()
  })
  socket.on('count', ack => ack(said))
})
