// A site around the guide's components. It follows the guide's code in one file, and so sees its names.
import { StrictMode } from 'react'
import { createRoot } from 'react-dom/client'

let userName = new URLSearchParams(location.search).get('user')
window.tokensAsked = 0

async function getToken() {
  window.tokensAsked++
  await new Promise(resolve => setTimeout(resolve, 50))
  return userName
}

async function signIn() { return userName = window.nextUser }
async function signOut() { userName = undefined }

function Lounge({ id }) {
  const session = useMemo(() => client.session(id, { open: true }), [id])
  return <><Room id={id} /><Visitors session={session} /><Seat session={session} /></>
}

const root = createRoot(document.querySelector('#site'))
const views = { home: () => <p>Home</p>, lounge: id => <Lounge id={id} />, account: () => <Account /> }

window.show = (view, id) => root.render(<StrictMode><nav>Menu</nav>{views[view](id)}</StrictMode>)
window.logOut = () => client.logOut()
