// The explorer's page: its state, the user's actions, and the requests to the server.
import { html, render, useEffect, useState } from 'preact'
import { isolated, linkActions, nodeActions } from 'actions'
import { Diagram, asSvg } from 'diagram'
import { icon } from 'icons'
import { Lesson, LessonList } from 'lessons'
import { Card, Clients, Logs, Message, Next, NodeState, Invariants, SpecificationState } from 'panels'
import { Dialog, Menu } from 'popups'
import { Ring } from 'ring'
import { asPage, asTest, copy, fromHash, save, toHash } from 'share'
import { Trace } from 'trace'
import { known, language, languages, narrate, pick, role, say, setLanguage } from 'i18n'

const about = JSON.parse(document.getElementById('about').textContent)
const PREFETCH = 120 // how many moments are fetched before they are shown
const SPEEDS = [20, 40, 80, 160, 320, 640] // pixels per second along the diagram's time axis
const reducedMotion = matchMedia('(prefers-reduced-motion: reduce)').matches // if set, the run does not start playing by itself

// The state of the page, from which everything is rendered.
const ui = {
  live: !about.trace, scenario: about.scenario ?? { protocol: about.protocols[0]?.name ?? '' }, actions: [], lesson: null, task: 0, reached: [], usual: [], guess: null, praised: -1, given: 0,
  trace: new Trace(), moment: 0, pos: 0, seen: 0, over: false, playing: false, speed: 2,
  node: 1, picked: null, menu: null, dialog: null, notice: '', ways: [], way: 0, choices: null, verdict: null, specification: null,
}
let redraw = () => {}
const protocol = () => about.protocols.find(known => known.name === ui.scenario.protocol) ?? { name: about.trace?.header.protocol ?? '', source: '', promises: [], verbs: [], look: { nodes: 3, epoch: 'epoch', seeks: [], log: '', era: [], value: ['value'], fields: [], eras: 1 } }

// Requests to the server.

async function ask(path, question) {
  let answer, body
  try {
    answer = await fetch(path, { method: 'POST', headers: { 'content-type': 'application/json' }, body: JSON.stringify(question) })
    body = await answer.json() // throws on the error page of a proxy
  } catch { throw new Error(say('offline')) }
  if (!answer.ok) throw new Error(body.error)
  return body
}
const question = more => ({ scenario: ui.scenario, actions: ui.actions, ...(ui.lesson ? { lesson: ui.lesson } : {}), ...more })

let queue = Promise.resolve() // requests run one after the other
const enqueue = act => (queue = queue.then(act).catch(error => { ui.playing = false; notify(error.message); redraw() }))

function take(answer) {
  ui.trace.add(answer.events, answer.starts)
  ui.over = answer.over
  ui.reached = answer.reached ?? []
  ui.usual = answer.usual ?? []
}

let opened = 0
/** Wrap `act` so that it does nothing if another run has been opened in the meantime. */
function here(act) {
  const shown = opened
  return () => (shown === opened ? act() : undefined)
}

let fetching = false
function prefetch(until) {
  if (!ui.live || ui.over || fetching || ui.trace.end >= until) return
  fetching = true
  const trace = ui.trace
  enqueue(async () => {
    try {
      if (trace !== ui.trace) return
      const answer = await ask('run', question({ moment: until + PREFETCH, since: ui.trace.end }))
      if (trace === ui.trace) take(answer)
    } finally { fetching = false }
    redraw()
  })
}

let choicesTimer = 0
function fetchChoices() {
  clearTimeout(choicesTimer)
  if (!ui.live || ui.playing) return
  choicesTimer = setTimeout(() => enqueue(async () => {
    const moment = ui.moment
    const found = await ask('next', question({ moment }))
    if (moment === ui.moment && !ui.playing) Object.assign(ui, { choices: found.choices, verdict: found.verdict, specification: found.specification })
    redraw()
  }), 60)
}

// Playback.

/** The moment at which the current task's goal is reached, or null if that is not known yet. */
const goalMoment = () => (ui.lesson && ui.reached[ui.task] !== undefined ? ui.trace.moment[ui.reached[ui.task]] : null)

/** Has the run gone on so long since the last action that it will probably miss the goal? */
function astray() {
  if (!ui.lesson || ui.praised >= ui.task || ui.usual.length === 0 || goalMoment() !== null) return false
  const began = ui.task ? ui.trace.moment[ui.reached[ui.task - 1]] : ui.usual[0]
  const last = Number.parseInt(ui.actions.at(-1) ?? 0)
  const limit = Math.max(60, 3 * (ui.usual[ui.task + 1] - ui.usual[ui.task]))
  return (ui.over && ui.moment === ui.trace.end && ui.moment > began) || ui.moment > Math.max(began, last) + limit
}

function show(moment, { keep = false } = {}) {
  ui.moment = Math.max(0, Math.min(moment, ui.trace.end))
  ui.seen = Math.max(ui.seen, ui.moment)
  if (goalMoment() !== null && ui.moment >= goalMoment()) ui.praised = Math.max(ui.praised, ui.task)
  if (!keep) ui.pos = ui.trace.xs[ui.moment] ?? 0
  if (ui.trace.end < ui.moment + 40) prefetch(ui.moment + 40)
  if (!ui.playing) { fetchChoices(); scheduleUrlUpdate() }
  redraw()
}

let urlTimer = 0
function scheduleUrlUpdate() {
  clearTimeout(urlTimer)
  if (ui.live) urlTimer = setTimeout(updateUrl, 200)
}

let address = location.href // the URL of the run shown; if the location differs, another run is about to open
function updateUrl() {
  clearTimeout(urlTimer)
  if (location.href !== address) return
  history.replaceState(null, '', toHash(ui))
  address = location.href
}

let before = 0
function frame(now) {
  if (!ui.playing) return
  const passed = Math.min(0.1, (now - before) / 1000)
  before = now
  const end = ui.trace.xs[ui.trace.end] ?? 0
  ui.pos = Math.min(end, ui.pos + passed * SPEEDS[ui.speed])
  const moment = ui.trace.near(ui.pos)
  const ended = ui.pos >= end && (ui.over || !ui.live)
  const goal = goalMoment()
  if (goal !== null && ui.praised < ui.task && moment >= goal) {
    ui.playing = false // pause, so that the reader can read the explanation
    show(goal)
    return
  }
  if (ui.trace.violation?.moment === moment || ended) ui.playing = false
  show(moment, { keep: !ended })
  if (ui.playing) requestAnimationFrame(frame)
}

function play(on = !ui.playing) {
  ui.playing = on
  if (on) {
    if (ui.moment >= ui.trace.end && (ui.over || !ui.live)) Object.assign(ui, { moment: 0, pos: 0 })
    before = performance.now()
    requestAnimationFrame(frame)
  } else show(ui.moment)
  redraw()
}

function step(by) {
  ui.playing = false
  if (by > 0 && ui.moment + by > ui.trace.end) prefetch(ui.moment + by)
  enqueue(here(() => show(ui.moment + by)))
}

// The user's actions.

function act(text) {
  ui.menu = null
  if (!text) { step(1); return }
  const playing = ui.playing
  ui.playing = false
  enqueue(here(async () => {
    const at = ui.moment
    const actions = [...ui.actions.filter(done => Number.parseInt(done) < at), `${at} ${text}`]
    const answer = await ask('run', { ...question({ moment: at + PREFETCH, since: at }), actions })
    if (ui.seen > at + 1) saveBranch()
    ui.actions = actions
    ui.trace = ui.trace.until(at)
    ui.picked = null
    ui.seen = at
    take(answer)
    lessonFollows(at)
    show(at + 1)
    if (playing) play(true)
  }))
}

function saveBranch() {
  ui.ways[ui.way] = { actions: ui.actions, trace: ui.trace, moment: ui.moment, seen: ui.seen, over: ui.over, reached: ui.reached }
  ui.way = ui.ways.length
}

function switchBranch(way) {
  ui.ways[ui.way] = { actions: ui.actions, trace: ui.trace, moment: ui.moment, seen: ui.seen, over: ui.over, reached: ui.reached }
  Object.assign(ui, ui.ways[way], { way, picked: null, playing: false })
  lessonFollows(ui.moment)
  show(ui.moment)
}

/** After a change of branch, go back to the first task whose goal was not reached by `moment`. */
function lessonFollows(moment) {
  if (!ui.lesson) return
  const reached = ui.reached.filter(event => ui.trace.moment[event] <= moment).length
  if (reached < ui.task) Object.assign(ui, { task: reached, guess: null })
  ui.praised = Math.min(ui.praised, reached - 1)
}

/** Open another run.  If `further` is set, the current one gets an entry in the browser's history. */
function open(wanted, { playing = false, further = true } = {}) {
  clearTimeout(urlTimer)
  opened++
  if (further) {
    updateUrl()
    history.pushState(null, '', location.href)
  }
  const tasks = about.lessons?.find(lesson => lesson.name === wanted.lesson)?.tasks.length ?? 1
  const task = Math.min(wanted.task ?? 0, tasks - 1)
  ui.playing = false
  Object.assign(ui, { scenario: { ...wanted.scenario }, actions: wanted.actions ?? [], lesson: wanted.lesson ?? null, task, reached: [], guess: null, praised: task - 1, picked: null, menu: null, dialog: null, ways: [], way: 0, choices: null, verdict: null, specification: null, node: 1 })
  enqueue(async () => {
    const moment = wanted.moment ?? 0
    let answer
    try {
      answer = await ask('run', question({ moment: moment + PREFETCH }))
    } catch (error) { // an edited or outdated link: fall back to the default scenario
      if (wanted.scenario === about.scenario) throw error
      notify(error.message)
      open({ scenario: about.scenario }, { further: false })
      return
    }
    ui.given = 0
    const begins = first()
    if (answer.over && !moment && !ui.lesson && !ui.actions.length && begins) { // the protocol is idle until a client acts
      ui.actions = [`0 ${begins}`]
      ui.given = 1
      answer = await ask('run', question({ moment: PREFETCH }))
    }
    ui.trace = new Trace()
    ui.over = false
    ui.seen = 0
    take(answer)
    document.title = say('title', { protocol: protocol().name })
    show(ui.given || moment)
    if (playing) play(true)
    if (document.activeElement !== document.body) setTimeout(() => document.querySelector('.go')?.focus({ preventScroll: true }), 50) // Space plays
  })
}

/** The first action for a protocol that is idle until a client acts. */
function first() {
  const { verbs, begins, look } = protocol()
  return begins ? `begin ${ui.scenario.nodes ?? look.nodes}` : verbs.includes('write') ? 'write 1' : ''
}

/** Open a lesson at the beginning of `task`; if `shown` is set, play its solution. */
function learn(name, task = 0, shown = false) {
  const guess = ui.guess
  enqueue(async () => {
    const opening = await ask('lesson', { lesson: name, task: task || shown ? task : null })
    if (!shown) opening.actions = opening.actions.filter(done => Number.parseInt(done) < opening.moment)
    open({ ...opening, lesson: name, task }, { playing: shown })
    if (shown) ui.guess = guess
  })
}

const leaveLesson = () => { Object.assign(ui, { lesson: null, dialog: null }); scheduleUrlUpdate(); redraw() }

function cut(links) {
  const gone = new Set(ui.trace.at(ui.moment).cut)
  const verb = links.every(([a, b]) => gone.has(`${a}>${b}`)) ? 'heal' : 'cut'
  const both = links.every(([a, b]) => links.some(([c, d]) => a === d && b === c))
  const pairs = both ? links.filter(([a, b]) => a < b) : links
  // Keep the action short: group the nodes that are cut off from the same peers.
  const here = [...new Set(pairs.map(([a]) => a))]
  const there = new Map(here.map(a => [a, pairs.filter(([b]) => b === a).map(([, b]) => b).join(',')]))
  const groups = new Map()
  for (const [a, rest] of there) groups.set(rest, [...(groups.get(rest) ?? []), a])
  const sides = [...groups].map(([rest, side]) => `${side.join(',')} ${rest}`)
  act(`${verb === 'cut' && !both ? 'oneway' : verb} ${sides.join(' ')}`)
}

let noticeTimer = 0
function notify(text) {
  ui.notice = text
  clearTimeout(noticeTimer)
  noticeTimer = setTimeout(() => { ui.notice = ''; redraw() }, 5000)
  redraw()
}

const shares = {
  'copy.link': async () => { updateUrl(); await copy(location.href); return 'copied' },
  'save.svg': async () => {
    const ids = Object.keys(ui.trace.at(ui.moment).nodes).map(Number), width = Math.min(6000, Math.max(500, ui.trace.xs[ui.moment] + 80))
    const view = { trace: ui.trace, ids, width, height: 40 + 74 * ids.length, from: Math.max(-14, ui.trace.xs[ui.moment] + 66 - width), pos: ui.trace.xs[ui.moment], moment: ui.moment, seen: ui.moment, picked: false, causes: null, look: protocol().look }
    save(`${protocol().name}.svg`, 'image/svg+xml', asSvg(view)); return 'saved'
  },
  'save.html': async () => { save(`${protocol().name}.html`, 'text/html', asPage(about, protocol(), ui.trace, ui.seen)); return 'saved' },
  'copy.test': async () => { await copy(asTest({ ...ui, own: ui.scenario.protocol === about.scenario?.protocol && about.own, state: ui.trace.at(ui.moment), broken: ui.trace.at(ui.moment).broken })); return 'copied' },
}

// Keyboard shortcuts.

function pressed(event) {
  if (event.ctrlKey || event.metaKey || event.altKey || ['INPUT', 'SELECT', 'TEXTAREA'].includes(event.target.tagName)) return
  const key = normalizeKey(event)
  if (ui.dialog && !['?', 'Escape'].includes(key)) return // an open dialog disables the shortcuts
  const state = ui.trace.at(ui.moment), node = state.nodes[ui.node]
  const perform = name => { const found = node && nodeActions(node, state, protocol()).find(([verb]) => verb === name); if (found && ui.live) act(found[1]) }
  const flying = ui.trace.flying(ui.moment).filter(arrow => arrow.from !== arrow.to)
  const button = event.target.tagName === 'BUTTON'
  const keys = {
    ' ': () => play(), ArrowRight: () => step(event.shiftKey ? 10 : 1), ArrowLeft: () => step(event.shiftKey ? -10 : -1),
    Home: () => { ui.playing = false; show(0) }, End: () => { ui.playing = false; show(ui.seen) },
    w: () => perform(protocol().begins ? 'begin' : 'write'), r: () => perform('read'), x: () => perform(node?.up ? 'crash' : 'start'), z: () => perform(node?.paused ? 'resume' : 'pause'),
    p: () => perform(isolated(ui.node, state) ? 'heal' : 'cut'), h: () => { if (state.cut.length && ui.live) act('heal') },
    m: () => { const at = flying.findIndex(arrow => arrow.send === ui.picked); ui.picked = flying[(at + 1) % flying.length]?.send ?? null; redraw() },
    d: () => { if (ui.picked !== null && ui.live) act(`drop ${ui.picked}`) }, n: () => { if (ui.picked !== null && ui.live) act(`deliver ${ui.picked}`) },
    '+': () => { ui.speed = Math.min(SPEEDS.length - 1, ui.speed + 1); redraw() }, '-': () => { ui.speed = Math.max(0, ui.speed - 1); redraw() },
    '/': () => document.querySelector('.find')?.focus(),
    '?': () => { ui.dialog = ui.dialog === 'help' ? null : 'help'; redraw() },
    Escape: () => { Object.assign(ui, { menu: null, dialog: null, picked: null }); redraw() },
  }
  const number = Number(key)
  if (number && state.nodes[number]) { ui.node = number; redraw(); return }
  if (!(key in keys) || (button && key === ' ')) return
  event.preventDefault()
  keys[key]()
}

/** The pressed key in lower case; on a non-Latin layout, the Latin letter at its position. */
function normalizeKey({ key, code }) {
  const latin = key.length === 1 && key > '\x7f' && /^Key[A-Z]$/.test(code) ? code[3] : key
  return latin.length === 1 ? latin.toLowerCase() : latin
}

// Components.

function ActionMenu({ state }) {
  const link = Array.isArray(ui.menu) && ui.menu, node = link ? null : state.nodes[ui.menu]
  if (!node && !link) return null
  return html`<${Menu} name=${link ? `n${link[0]} – n${link[1]}` : `n${node.id}`} aside=${node && (node.up ? role(node.role) : say('down'))} beside=${link ? `[data-link='${link.join('-')}']` : `[data-node='${node.id}']`} onClose=${() => { ui.menu = null; redraw() }}>
    ${(link ? linkActions(link, state) : nodeActions(node, state, protocol())).map(([verb, text]) => html`<button role="menuitem" class=${['write', 'read', 'begin', 'start'].includes(verb) ? 'first' : ''} onClick=${() => act(text)}>${icon(verb)}${say(link ? `link.${verb}` : `do.${verb}`)}</button>`)}<//>`
}

const closeDialog = () => { ui.dialog = null; redraw() }

const KEYS = { space: 'Space', arrows: '← →', shift: 'Shift ← →', ends: 'Home End', digits: '1 – 9', enter: 'Enter', w: 'W', r: 'R', x: 'X', z: 'Z', p: 'P', h: 'H', m: 'M', d: 'D', n: 'N', speed: '- +', search: '/', escape: 'Esc' }

function Settings() {
  const { lies, look, name } = protocol()
  const change = field => event => open({ scenario: { ...ui.scenario, [field]: Number(event.target.value) } })
  const now = { nodes: look.nodes, liars: 0, delay: 10, loss: 0, ...Object.fromEntries(Object.entries(ui.scenario).filter(([, value]) => value !== null)) }
  return html`<${Dialog} name="settings" onClose=${closeDialog}>
    ${name !== 'two_generals' && html`<label>${say('nodes')}<output>${now.nodes}</output><input type="range" min="1" max="7" value=${now.nodes} onChange=${change('nodes')} /></label>`}
    ${lies && html`<label>${say('liars')}<output>${now.liars}</output><input type="range" min="0" max=${Math.min(3, now.nodes)} value=${now.liars} onChange=${change('liars')} /></label>`}
    <label>${say('delay')}<output>${now.delay} ms</output><input type="range" min="1" max="100" value=${now.delay} onChange=${change('delay')} /></label>
    <label>${say('loss')}<output>${now.loss} %</output><input type="range" min="0" max="60" step="5" value=${now.loss} onChange=${change('loss')} /></label>
  <//>`
}

function Bar() {
  const names = about.protocols.map(known => known.name)
  const wide = name => name.replaceAll('_', ' ')
  return html`<header class="bar">
    <h1><svg viewBox="0 0 32 32" aria-hidden="true"><path d="M16 7 7 24h18z" /><circle cx="16" cy="7" r="4.5" /><circle cx="7" cy="24" r="4.5" /><circle cx="25" cy="24" r="4.5" /></svg><span>Comitia</span></h1>
    ${ui.live ? html`<select aria-label=${say('protocol')} value=${ui.scenario.protocol} onChange=${event => open({ scenario: { protocol: event.target.value, seed: 1 } }, { playing: true })}>
      ${names.map(name => html`<option value=${name} selected=${name === ui.scenario.protocol}>${wide(name)}</option>`)}</select>
      <button class="plain" title=${say('reroll')} aria-label=${say('reroll')} onClick=${() => open({ scenario: { ...ui.scenario, seed: ui.scenario.seed + 1 } }, { playing: ui.playing || ui.moment < 2 })}>${icon('dice')}<span class="seed">${ui.scenario.seed}</span></button>
      <button class="plain" title=${say('settings')} aria-label=${say('settings')} onClick=${() => { ui.dialog = 'settings'; redraw() }}>${icon('settings')}</button>
      ${about.lessons?.length > 0 && html`<button class="lessons" aria-label=${say('lessons')} onClick=${() => { ui.dialog = 'lessons'; redraw() }}>${icon('lesson')}<span>${say('lessons')}</span></button>`}`
      : html`<b>${wide(protocol().name)}</b>`}
    <span class="gap"></span>
    <button class="plain" title=${say('share')} aria-label=${say('share')} onClick=${() => { ui.dialog = 'share'; redraw() }}>${icon('share')}</button>
    <button class="plain" title=${say('theme')} aria-label=${say('theme')} onClick=${toggleTheme}>${icon('theme')}</button>
    <button class="plain" title=${say('help')} aria-label=${say('help')} onClick=${() => { ui.dialog = 'help'; redraw() }}>${icon('help')}</button>
    <select class="language" aria-label="Language, 语言" value=${language()} onChange=${event => { setLanguage(event.target.value); redraw() }}>
      ${Object.entries(languages).map(([code, name]) => html`<option value=${code} selected=${code === language()}>${name}</option>`)}</select>
  </header>`
}

function toggleTheme() {
  const dark = getComputedStyle(document.documentElement).colorScheme.startsWith('dark') || (!document.documentElement.dataset.theme && matchMedia('(prefers-color-scheme: dark)').matches)
  document.documentElement.dataset.theme = dark ? 'light' : 'dark'
  redraw()
}

/** Jump to the next (`by` = 1) or previous (-1) moment whose description or messages contain `text`. */
function find(text, by) {
  const wanted = text.trim().toLowerCase(), count = (ui.live ? ui.seen : ui.trace.end) + 1
  if (!wanted) return
  for (let n = 1; n <= count; n++) {
    const moment = (ui.moment + by * n + count * (n + 1)) % count, events = ui.trace.of(moment)
    if (!`${narrate(events, protocol().look)} ${JSON.stringify(events.map(({ kind, what, text }) => [kind, what, text]))}`.toLowerCase().includes(wanted)) continue
    ui.playing = false
    ui.picked = null
    show(moment)
    return
  }
  notify(say('search.none', { text }))
}

/** Switch from the recorded trace to a live run that has reached the same moment. */
function continueLive() {
  enqueue(async () => {
    const { alike, ...wanted } = await ask('follow', { moment: ui.moment })
    ui.live = true
    about.scenario = wanted.scenario
    open(wanted, { further: false })
    if (!alike) notify(say('follow.differs'))
  })
}

/** The introduction to the protocol or recording, shown until the user's first action. */
function Intro() {
  const replay = !ui.live && about.trace?.header.replay
  if (replay) return html`<p class="intro"><span>${say('replay')} <code>${replay}</code></span><button onClick=${async () => { await copy(replay); notify(say('copied')) }}>${icon('share')}${say('replay.copy')}</button>
    ${about.follows && html`<button onClick=${continueLive}>${icon('branch')}${say('follow')}</button>`}</p>`
  const { name, page } = protocol()
  if (!ui.live || ui.lesson || ui.actions.length > ui.given) return null
  const lesson = about.lessons?.find(known => known.scenario.protocol === name) ?? about.lessons?.[0]
  return html`<p class="intro"><span>${known(`about.${name}`) && html`${say(`about.${name}`)} ${page && html`${say('about.page')} <code>${page}</code>`} `}${say('ring.hint')}</span>
    ${lesson && html`<button onClick=${() => learn(lesson.name)}>${icon('lesson')}${say('lesson.first', { title: pick(lesson.title) })}</button>`}</p>`
}

function Time() {
  const ms = ui.trace.time(ui.moment) / 1000
  const button = (name, go, off) => html`<button class="plain" title=${say(name)} aria-label=${say(name)} disabled=${off} onClick=${go}>${icon(name)}</button>`
  const end = ui.over || !ui.live
  return html`<div class="time" role="group" aria-label=${say('where')}>
    ${button('first', () => { ui.playing = false; show(0) }, ui.moment === 0)}${button('back', () => step(-1), ui.moment === 0)}
    <button class="go" aria-label=${say(ui.playing ? 'pause' : 'play')} title=${say(ui.playing ? 'pause' : 'play')} onClick=${() => play()}>${icon(ui.playing ? 'pause' : 'play')}</button>
    ${button('forward', () => step(1), end && ui.moment >= ui.trace.end)}${button('last', () => { ui.playing = false; show(ui.live ? ui.seen : ui.trace.end) }, ui.moment >= (ui.live ? ui.seen : ui.trace.end))}
    <input class="scrub" type="range" aria-label=${say('where')} min="0" max=${Math.max(1, ui.live ? ui.seen : ui.trace.end)} value=${ui.moment} onInput=${event => { ui.playing = false; show(Number(event.target.value)) }} />
    <output title=${say('of', { moment: ui.moment })}>${ms < 1000 ? `${ms.toFixed(0)} ms` : `${(ms / 1000).toFixed(2)} s`}</output>
    <input class="speed" type="range" aria-label=${say('speed')} title=${say('speed')} min="0" max=${SPEEDS.length - 1} value=${ui.speed} onInput=${event => { ui.speed = Number(event.target.value); redraw() }} />
    <input class="find" type="search" placeholder=${say('search')} aria-label=${say('search')} onKeyDown=${event => {
      if (event.key === 'Enter') find(event.target.value, event.shiftKey ? -1 : 1)
      if (event.key === 'Escape') event.target.blur()
    }} />
    ${ui.ways.length > 0 && html`<span class="ways" role="group" aria-label=${say('branches')}>${icon('branch')}${Array.from({ length: Math.max(ui.ways.length, ui.way + 1) }, (_, n) => html`
      <button aria-pressed=${n === ui.way} title=${(n === ui.way ? ui : ui.ways[n]).actions.at(-1) ?? say('branch.first')} onClick=${() => n !== ui.way && switchBranch(n)}>${n + 1}</button>`)}</span>`}
  </div>`
}

function App() {
  const [, again] = useState(0)
  redraw = () => again(count => count + 1)
  useEffect(() => { addEventListener('keydown', pressed); return () => removeEventListener('keydown', pressed) }, [])
  if (!ui.trace.events.length) return html`<${Bar} /><main class="empty"></main>${ui.notice && html`<p class="notice" role="alert">${ui.notice}</p>`}`
  const { look } = protocol()
  const { ids } = ui.trace, now = ui.trace.at(ui.moment)
  const state = { ...now, nodes: Object.fromEntries(ids.map(id => [id, now.nodes[id] ?? { id, up: false, absent: !ui.live && !ui.trace.lanes[id], attributes: {} }])) }
  const flying = ui.trace.flying(ui.moment).filter(arrow => !arrow.lost || arrow.ends > ui.moment)
  const progress = arrow => {
    const begins = ui.trace.xs[arrow.begins], ends = ui.trace.xs[arrow.ends] ?? begins + 60
    const far = Math.max(0, Math.min(1, (ui.pos - begins) / Math.max(1, ends - begins)))
    return arrow.lost ? far * 0.6 : far
  }
  const lesson = about.lessons?.find(known => known.name === ui.lesson)
  const timers = {}
  for (const choice of (!ui.playing && ui.choices) || []) if (choice.kind === 'fire') timers[choice.node] ??= { what: choice.what, left: choice.due - ui.trace.time(ui.moment) }
  const said = narrate(ui.trace.of(ui.moment), look)
  const violation = ui.trace.violation?.moment <= ui.seen ? ui.trace.violation : null
  const quiet = ui.live && ui.over && ui.moment === ui.trace.end && !violation && state.ops.length === 0
  const choose = arrow => { Object.assign(ui, { picked: arrow.send, playing: false }); show(ui.moment) }
  return html`
    <${Bar} />
    ${lesson && html`<${Lesson} lesson=${lesson} after=${about.lessons[about.lessons.indexOf(lesson) + 1]} task=${ui.task} done=${ui.praised >= ui.task} astray=${astray()} guess=${ui.guess}
      onGuess=${guess => { ui.guess = guess; redraw() }} onNext=${() => { Object.assign(ui, { task: ui.task + 1, guess: null }); show(ui.moment) }} onShow=${() => learn(ui.lesson, ui.task, true)} onAgain=${() => learn(ui.lesson, ui.task)} learn=${learn} leave=${leaveLesson} />`}
    <main>
      <section class="stage">
        <${Ring} state=${state} flying=${flying} progress=${progress} look=${look} chosen=${ui.node} picked=${ui.picked} hint=${quiet} trace=${ui.trace} live=${ui.live} timers=${timers}
          onOpen=${id => { ui.node = id; ui.menu = ui.live ? id : null; redraw() }} onCut=${cut} onLink=${link => { ui.menu = link; redraw() }} onPick=${choose} />
        ${ui.live && state.cut.length > 0 && html`<button class="heal" onClick=${() => act('heal')}>${icon('heal')}${say('heal')}</button>`}
        ${ui.menu && html`<${ActionMenu} state=${state} />`}
      </section>
      <section class="flow ${lesson ? 'learning' : ''}">
        <p class="said ${violation?.moment === ui.moment ? 'bad' : ''}" aria-live=${ui.playing ? 'off' : 'polite'}>${said}</p>
        <${Diagram} trace=${ui.trace} ids=${ids} pos=${ui.pos} moment=${ui.moment} seen=${ui.seen} picked=${ui.picked} lit=${violation?.moment === ui.moment ? violation.event : null} look=${look}
          onPick=${choose} onDelay=${ui.live && ((arrow, ms) => act(`delay ${arrow.send} ${ms}`))} onSeek=${moment => { ui.playing = false; ui.picked = null; show(moment) }} />
        ${lesson && html`<${Logs} state=${state} moment=${ui.moment} look=${look} />`}
        ${ui.picked !== null && html`<${Message} trace=${ui.trace} send=${ui.picked} moment=${ui.moment} live=${ui.live} onAct=${act} onClose=${() => { ui.picked = null; redraw() }} />`}
      </section>
      <${Intro} />
      <${Time} />
      <section class="cards">
        <div>${!lesson && html`<${Logs} state=${state} moment=${ui.moment} look=${look} />`}
        <${Clients} state=${state} verdict=${ui.verdict} /></div>
        <div><${NodeState} state=${state} moment=${ui.moment} chosen=${ui.node} look=${look} onChoose=${id => { ui.node = id; redraw() }} />
        <${SpecificationState} specification=${ui.specification} chosen=${ui.node} stale=${ui.playing} /></div>
        <div><${Next} choices=${ui.choices} stale=${ui.playing} live=${ui.live} onAct=${act} />
        <${Invariants} protocol=${protocol()} violation=${violation} moment=${ui.moment} onSeek=${moment => { ui.playing = false; show(moment) }} /></div>
      </section>
    </main>
    ${ui.dialog === 'help' && html`<${Dialog} name="help" onClose=${closeDialog}><dl>${Object.entries(KEYS).map(([key, sign]) => html`<div><dt>${sign.split(' ').filter(part => part !== '–').map(part => html`<kbd>${part}</kbd> `)}</dt><dd>${say(`key.${key}`)}</dd></div>`)}</dl><//>`}
    ${ui.dialog === 'settings' && html`<${Settings} />`}
    ${ui.dialog === 'share' && html`<${Dialog} name="share" onClose=${closeDialog}>${Object.entries(shares).filter(([name]) => ui.live || name.startsWith('save')).map(([name, go]) => html`
      <button onClick=${async () => { const done = await go(); ui.dialog = null; notify(say(done)) }}>${say(name)}</button>`)}<//>`}
    ${ui.dialog === 'lessons' && html`<${Dialog} name="lessons" onClose=${closeDialog}><${LessonList} lessons=${about.lessons} now=${ui.lesson} learn=${learn} leave=${leaveLesson} /><//>`}
    ${ui.notice && html`<p class="notice" role="status">${ui.notice}</p>`}`
}

// Take the focus from a clicked control, so that Space and the arrow keys still control playback.
let pointed = false
addEventListener('pointerdown', () => { pointed = true }, true)
addEventListener('keydown', () => { pointed = false }, true)
const releaseFocus = event => { if (pointed) event.target.closest?.('main button, main input[type=range], .bar button, .bar select, .lesson button')?.blur() }
addEventListener('change', releaseFocus)
addEventListener('click', event => { if (event.detail && event.target.tagName !== 'SELECT') releaseFocus(event) })
render(html`<${App} />`, document.getElementById('app'))
matchMedia('(prefers-color-scheme: dark)').addEventListener('change', () => redraw())
if (about.trace) {
  ui.trace = new Trace(Math.max(1.2, Math.min(6, 40 / about.trace.starts.length)))
  ui.trace.add(about.trace.events, about.trace.starts)
  if (about.trace.header.source === 'simulator') ui.trace.settle()
  ui.scenario = { protocol: about.trace.header.protocol }
  document.title = say('title', { protocol: ui.scenario.protocol })
  ui.over = true
  ui.seen = ui.trace.end
  show(ui.trace.violation ? ui.trace.violation.moment : 0)
} else {
  const asked = fromHash(location.hash)
  const start = asked ?? { scenario: about.scenario }
  open({ ...start, scenario: { seed: 1, ...start.scenario } }, { playing: !asked?.moment && !reducedMotion, further: false })
  addEventListener('hashchange', () => { address = location.href; const other = fromHash(location.hash); if (other) open({ ...other, scenario: { seed: 1, ...other.scenario } }, { further: false }) })
}
