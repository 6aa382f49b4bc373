// Runs the explorer's API (api.py) in Pyodide.  The page posts {path, body}, and gets JSON back.
import { loadPyodide } from './pyodide.js'
import createPyodideModule from './pyodide.asm.js'

const directory = new URL('.', import.meta.url).href
const plainFetch = fetch

async function download(name) {
  const response = await plainFetch(directory + name)
  if (!response.ok) throw new Error(`${name}: ${response.status} ${response.statusText}`)
  return response
}

async function start(own) {
  // The site holds the WebAssembly compressed.  It is fetched first, because Pyodide would wait for ever after a failure.
  const [wasm, library] = await Promise.all(['pyodide.asm.wasm.gzip', 'library.zip'].map(download))
  const unpacked = await new Response(wasm.body.pipeThrough(new DecompressionStream('gzip'))).arrayBuffer()
  globalThis.fetch = async (url, options) => (String(url).endsWith('.wasm') ? new Response(unpacked, { headers: { 'content-type': 'application/wasm' } }) : plainFetch(url, options))
  const pyodide = await loadPyodide({ indexURL: directory, createPyodideModule })
  pyodide.unpackArchive(await library.arrayBuffer(), 'zip', { extractDir: '/library' })
  pyodide.runPython('import sys; sys.path.insert(0, "/library"); sys.dont_write_bytecode = True')
  const protocol = own ? pyodide.pyimport(own[0])[own[1]] : undefined
  return pyodide.pyimport('comitia.explorer.api').ExplorerApi.callKwargs(protocol, { sandboxed: true })
}

let api
onmessage = async ({ data: { path, body, own } }) => {
  try {
    if (path === 'start') api = await start(own)
    postMessage(path === 'start' ? '{}' : api.answer(path, body))
  } catch (error) {
    postMessage(JSON.stringify({ error: String(error.message ?? error).trim().split('\n').at(-1) }))
  }
}
