// Runs the explorer's API (api.py) in Pyodide.  The page posts {path, body}, and gets JSON back.

const plainFetch = fetch

async function start({ directory, revision, own }) {
  async function download(name) {
    const response = await plainFetch(`${directory}${name}?${revision}`)
    if (!response.ok) throw new Error(`${name}: ${response.status} ${response.statusText}`)
    return response.blob()
  }
  // A browser imports no module that its server calls text/plain, as Python's does on many Windows machines.
  const load = async name => import(URL.createObjectURL(new Blob([await download(name)], { type: 'text/javascript' })))
  const unpack = async name => new Response((await download(name)).stream().pipeThrough(new DecompressionStream('gzip'))).blob()
  // Everything is fetched first, because Pyodide would wait for ever after a failed download of its own.
  const [{ loadPyodide }, { default: createPyodideModule }, wasm, lock, stdlib, library] = await Promise.all([
    load('pyodide.js'), load('pyodide.asm.js'), unpack('pyodide.asm.bin'), ...['pyodide-lock.json', 'python_stdlib.zip', 'library.zip'].map(download)])
  const files = { 'pyodide.asm.wasm': new Blob([wasm], { type: 'application/wasm' }), 'pyodide-lock.json': lock, 'python_stdlib.zip': stdlib }
  globalThis.fetch = async url => new Response(files[String(url).split('/').at(-1)])
  const pyodide = await loadPyodide({ indexURL: directory, createPyodideModule })
  globalThis.fetch = plainFetch
  pyodide.unpackArchive(await library.arrayBuffer(), 'zip', { extractDir: '/library' })
  pyodide.runPython('import sys; sys.path.insert(0, "/library"); sys.dont_write_bytecode = True')
  const protocol = own ? pyodide.pyimport(own[0])[own[1]] : undefined
  return pyodide.pyimport('comitia.explorer.api').ExplorerApi.callKwargs(protocol, { sandboxed: true })
}

let api
onmessage = async ({ data }) => {
  try {
    if (data.path === 'start') api = await start(data)
    postMessage(data.path === 'start' ? '{}' : api.answer(data.path, data.body))
  } catch (error) { // The API answers bad requests itself, so Python may be beyond repair, as after a stack overflow.
    postMessage(JSON.stringify({ error: String(error.message ?? error).trim().split('\n').at(-1), crashed: true }))
  }
}
