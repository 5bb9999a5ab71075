// A page with CodeMirror or, with ?rich, Tiptap. Its URL names the user and the document.
// With ?old it is a page of an earlier release, which has neither bold text nor a check of the content.
import { Compartment, EditorState } from '@codemirror/state'
import { EditorView } from '@codemirror/view'
import { Editor } from '@tiptap/core'
import Collaboration from '@tiptap/extension-collaboration'
import CollaborationCaret from '@tiptap/extension-collaboration-caret'
import StarterKit from '@tiptap/starter-kit'
import { connect } from 'baton-sdk/client'
import { BatonProvider } from 'baton-sdk/yjs/provider'
import { yCollab } from 'y-codemirror.next'
import * as Y from 'yjs'

const query = new URLSearchParams(location.search),
  user = { name: query.get('user'), color: '#3070c0' }
const isOld = query.has('old'),
  client = connect({ credentials: user.name })
const doc = new Y.Doc(),
  provider = new BatonProvider(client, query.get('id'), doc, { open: true, schemaVersion: isOld ? 1 : 2 })
const askToReload = () => document.body.classList.add('outdated')
provider.on('outdated', askToReload)
provider.on('error', error => console.warn(`${error.appCode ?? error.code}: ${error.message}`))
Object.assign(window, { provider, openAnother: id => new BatonProvider(client, id, new Y.Doc(), { open: true }) })

if (query.has('rich')) {
  const editor = (window.editor = new Editor({
    element: document.body,
    extensions: [
      StarterKit.configure({ undoRedo: false, bold: isOld ? false : {} }),
      Collaboration.configure({ document: doc }),
      CollaborationCaret.configure({ provider, user }),
    ],
    enableContentCheck: !isOld,
    onContentError: askToReload,
  }))
  provider.on('readOnly', readOnly => editor.setEditable(!readOnly))
} else {
  const editable = new Compartment()
  provider.awareness.setLocalStateField('user', user)
  const view = (window.view = new EditorView({
    parent: document.body,
    extensions: [
      yCollab(doc.getText('code'), provider.awareness),
      editable.of([]),
      EditorView.theme({ '&': { height: '500px' } }),
    ],
  }))
  provider.on('readOnly', readOnly =>
    view.dispatch({ effects: editable.reconfigure(EditorState.readOnly.of(readOnly)) }),
  )
}
