// The page: what is shown, what a person does, and what is asked of the server.
import { html, render, useEffect, useState } from 'preact'
import { isolated, linkDeeds, nodeDeeds } from 'deeds'
import { Diagram, asSvg } from 'diagram'
import { icon } from 'icons'
import { Lesson, LessonList } from 'lessons'
import { Card, Clients, Logs, Message, Next, NodeState, Promises, Specified } from 'panels'
import { Dialog, Menu } from 'popups'
import { Ring } from 'ring'
import { asPage, asTest, copy, fromHash, save, toHash } from 'share'
import { Trace } from 'trace'
import { known, language, languages, narrate, pick, role, say, speak } from 'words'

const about = JSON.parse(document.getElementById('about').textContent)
const AHEAD = 120 // moments that are asked for before they are shown
const SPEEDS = [20, 40, 80, 160, 320, 640] // points a second along the diagram's axis
const calm = matchMedia('(prefers-reduced-motion: reduce)').matches // nothing moves unless asked to

// What is shown.  Everything else follows from this.
const it = {
  live: !about.trace, scenario: about.scenario ?? { protocol: about.protocols[0]?.name ?? '' }, actions: [], lesson: null, task: 0, reached: [], usual: [], guess: null, praised: -1, given: 0,
  trace: new Trace(), moment: 0, pos: 0, seen: 0, over: false, playing: false, speed: 2,
  node: 1, picked: null, menu: null, dialog: null, notice: '', ways: [], way: 0, choices: null, verdict: null, specification: null,
}
let redraw = () => {}
const protocol = () => about.protocols.find(known => known.name === it.scenario.protocol) ?? { name: about.trace?.header.protocol ?? '', source: '', promises: [], verbs: [], look: { nodes: 3, epoch: 'epoch', seeks: [], log: '', era: [], value: ['value'], fields: [], eras: 1 } }

// The server.

async function ask(path, question) {
  let answer, body
  try {
    answer = await fetch(path, { method: 'POST', headers: { 'content-type': 'application/json' }, body: JSON.stringify(question) })
    body = await answer.json() // not what a proxy says in place of the explorer
  } catch { throw new Error(say('offline')) }
  if (!answer.ok) throw new Error(body.error)
  return body
}
const question = more => ({ scenario: it.scenario, actions: it.actions, ...(it.lesson ? { lesson: it.lesson } : {}), ...more })

let line = Promise.resolve() // one question after the other
const inLine = act => (line = line.then(act).catch(error => { it.playing = false; tell(error.message); redraw() }))

function take(answer) {
  it.trace.add(answer.events, answer.starts)
  it.over = answer.over
  it.reached = answer.reached ?? []
  it.usual = answer.usual ?? []
}

let opened = 0
/** What is done to the cluster that is shown now, and not to one that is opened before its turn. */
function here(act) {
  const shown = opened
  return () => (shown === opened ? act() : undefined)
}

let fetching = false
function ahead(until) {
  if (!it.live || it.over || fetching || it.trace.end >= until) return
  fetching = true
  const trace = it.trace
  inLine(async () => {
    try {
      if (trace !== it.trace) return
      const answer = await ask('run', question({ moment: until + AHEAD, since: it.trace.end }))
      if (trace === it.trace) take(answer)
    } finally { fetching = false }
    redraw()
  })
}

let looking = 0
function look() {
  clearTimeout(looking)
  if (!it.live || it.playing) return
  looking = setTimeout(() => inLine(async () => {
    const moment = it.moment
    const found = await ask('next', question({ moment }))
    if (moment === it.moment && !it.playing) Object.assign(it, { choices: found.choices, verdict: found.verdict, specification: found.specification })
    redraw()
  }), 60)
}

// Time.

/** When the goal of the task at hand is reached; null while nobody knows. */
const goalMoment = () => (it.lesson && it.reached[it.task] !== undefined ? it.trace.moment[it.reached[it.task]] : null)

/** Has the reader gone so far since the last deed that the goal will not come on this way? */
function astray() {
  if (!it.lesson || it.praised >= it.task || it.usual.length === 0 || goalMoment() !== null) return false
  const began = it.task ? it.trace.moment[it.reached[it.task - 1]] : it.usual[0]
  const last = Number.parseInt(it.actions.at(-1) ?? 0)
  const patience = Math.max(60, 3 * (it.usual[it.task + 1] - it.usual[it.task]))
  return (it.over && it.moment === it.trace.end && it.moment > began) || it.moment > Math.max(began, last) + patience
}

function show(moment, { keep = false } = {}) {
  it.moment = Math.max(0, Math.min(moment, it.trace.end))
  it.seen = Math.max(it.seen, it.moment)
  if (goalMoment() !== null && it.moment >= goalMoment()) it.praised = Math.max(it.praised, it.task)
  if (!keep) it.pos = it.trace.xs[it.moment] ?? 0
  if (it.trace.end < it.moment + 40) ahead(it.moment + 40)
  if (!it.playing) { look(); remember() }
  redraw()
}

let remembering = 0
function remember() {
  clearTimeout(remembering)
  if (it.live) remembering = setTimeout(rememberNow, 200)
}

let address = location.href // of what is shown; another one is about to be opened
function rememberNow() {
  clearTimeout(remembering)
  if (location.href !== address) return
  history.replaceState(null, '', toHash(it))
  address = location.href
}

let before = 0
function frame(now) {
  if (!it.playing) return
  const passed = Math.min(0.1, (now - before) / 1000)
  before = now
  const end = it.trace.xs[it.trace.end] ?? 0
  it.pos = Math.min(end, it.pos + passed * SPEEDS[it.speed])
  const moment = it.trace.near(it.pos)
  const ended = it.pos >= end && (it.over || !it.live)
  const goal = goalMoment()
  if (goal !== null && it.praised < it.task && moment >= goal) {
    it.playing = false // there is something to read
    show(goal)
    return
  }
  if (it.trace.violation?.moment === moment || ended) it.playing = false
  show(moment, { keep: !ended })
  if (it.playing) requestAnimationFrame(frame)
}

function play(on = !it.playing) {
  it.playing = on
  if (on) {
    if (it.moment >= it.trace.end && (it.over || !it.live)) Object.assign(it, { moment: 0, pos: 0 })
    before = performance.now()
    requestAnimationFrame(frame)
  } else show(it.moment)
  redraw()
}

function step(by) {
  it.playing = false
  if (by > 0 && it.moment + by > it.trace.end) ahead(it.moment + by)
  inLine(here(() => show(it.moment + by)))
}

// What a person does.

function act(text) {
  it.menu = null
  if (!text) { step(1); return }
  const playing = it.playing
  it.playing = false
  inLine(here(async () => {
    const at = it.moment
    const actions = [...it.actions.filter(done => Number.parseInt(done) < at), `${at} ${text}`]
    const answer = await ask('run', { ...question({ moment: at + AHEAD, since: at }), actions })
    if (it.seen > at + 1) leave()
    it.actions = actions
    it.trace = it.trace.until(at)
    it.picked = null
    it.seen = at
    take(answer)
    lessonFollows(at)
    show(at + 1)
    if (playing) play(true)
  }))
}

function leave() {
  it.ways[it.way] = { actions: it.actions, trace: it.trace, moment: it.moment, seen: it.seen, over: it.over, reached: it.reached }
  it.way = it.ways.length
}

function goBackTo(way) {
  it.ways[it.way] = { actions: it.actions, trace: it.trace, moment: it.moment, seen: it.seen, over: it.over, reached: it.reached }
  Object.assign(it, it.ways[way], { way, picked: null, playing: false })
  lessonFollows(it.moment)
  show(it.moment)
}

/** On another way, what was reached after `moment` has not happened: that task is at hand again. */
function lessonFollows(moment) {
  if (!it.lesson) return
  const reached = it.reached.filter(event => it.trace.moment[event] <= moment).length
  if (reached < it.task) Object.assign(it, { task: reached, guess: null })
  it.praised = Math.min(it.praised, reached - 1)
}

/** Show something else.  `further`: the browser's back button leads here again. */
function open(wanted, { playing = false, further = true } = {}) {
  clearTimeout(remembering)
  opened++
  if (further) {
    rememberNow()
    history.pushState(null, '', location.href)
  }
  const tasks = about.lessons?.find(lesson => lesson.name === wanted.lesson)?.tasks.length ?? 1
  const task = Math.min(wanted.task ?? 0, tasks - 1)
  it.playing = false
  Object.assign(it, { scenario: { ...wanted.scenario }, actions: wanted.actions ?? [], lesson: wanted.lesson ?? null, task, reached: [], guess: null, praised: task - 1, picked: null, menu: null, dialog: null, ways: [], way: 0, choices: null, verdict: null, specification: null, node: 1 })
  inLine(async () => {
    const moment = wanted.moment ?? 0
    let answer
    try {
      answer = await ask('run', question({ moment: moment + AHEAD }))
    } catch (error) { // a link that somebody has changed, or an old one: something is shown all the same
      if (wanted.scenario === about.scenario) throw error
      tell(error.message)
      open({ scenario: about.scenario }, { further: false })
      return
    }
    it.given = 0
    const begins = first()
    if (answer.over && !moment && !it.lesson && !it.actions.length && begins) { // nothing happens by itself
      it.actions = [`0 ${begins}`]
      it.given = 1
      answer = await ask('run', question({ moment: AHEAD }))
    }
    it.trace = new Trace()
    it.over = false
    it.seen = 0
    take(answer)
    document.title = say('title', { protocol: protocol().name })
    show(it.given || moment)
    if (playing) play(true)
    if (document.activeElement !== document.body) setTimeout(() => document.querySelector('.go')?.focus({ preventScroll: true }), 50) // Space plays
  })
}

/** What sets a protocol going in which nothing happens by itself. */
function first() {
  const { verbs, begins, look } = protocol()
  return begins ? `begin ${it.scenario.nodes ?? look.nodes}` : verbs.includes('write') ? 'write 1' : ''
}

/** Open a lesson where `task` begins; `shown`: with everything that reaches its goal. */
function learn(name, task = 0, shown = false) {
  const guess = it.guess
  inLine(async () => {
    const opening = await ask('lesson', { lesson: name, task: task || shown ? task : null })
    if (!shown) opening.actions = opening.actions.filter(done => Number.parseInt(done) < opening.moment)
    open({ ...opening, lesson: name, task }, { playing: shown })
    if (shown) it.guess = guess
  })
}

const leaveLesson = () => { Object.assign(it, { lesson: null, dialog: null }); remember(); redraw() }

function cut(links) {
  const gone = new Set(it.trace.at(it.moment).cut)
  const verb = links.every(([a, b]) => gone.has(`${a}>${b}`)) ? 'heal' : 'cut'
  const both = links.every(([a, b]) => links.some(([c, d]) => a === d && b === c))
  const pairs = both ? links.filter(([a, b]) => a < b) : links
  // As few words as say it: groups that are cut from each other.
  const here = [...new Set(pairs.map(([a]) => a))]
  const there = new Map(here.map(a => [a, pairs.filter(([b]) => b === a).map(([, b]) => b).join(',')]))
  const groups = new Map()
  for (const [a, rest] of there) groups.set(rest, [...(groups.get(rest) ?? []), a])
  const sides = [...groups].map(([rest, side]) => `${side.join(',')} ${rest}`)
  act(`${verb === 'cut' && !both ? 'oneway' : verb} ${sides.join(' ')}`)
}

let noticing = 0
function tell(text) {
  it.notice = text
  clearTimeout(noticing)
  noticing = setTimeout(() => { it.notice = ''; redraw() }, 5000)
  redraw()
}

const shares = {
  'copy.link': async () => { rememberNow(); await copy(location.href); return 'copied' },
  'save.svg': async () => {
    const ids = Object.keys(it.trace.at(it.moment).nodes).map(Number), width = Math.min(6000, Math.max(500, it.trace.xs[it.moment] + 80))
    const view = { trace: it.trace, ids, width, height: 40 + 74 * ids.length, from: Math.max(-14, it.trace.xs[it.moment] + 66 - width), pos: it.trace.xs[it.moment], moment: it.moment, seen: it.moment, picked: false, causes: null, look: protocol().look }
    save(`${protocol().name}.svg`, 'image/svg+xml', asSvg(view)); return 'saved'
  },
  'save.html': async () => { save(`${protocol().name}.html`, 'text/html', asPage(about, protocol(), it.trace, it.seen)); return 'saved' },
  'copy.test': async () => { await copy(asTest({ ...it, own: it.scenario.protocol === about.scenario?.protocol && about.own, state: it.trace.at(it.moment), broken: it.trace.at(it.moment).broken })); return 'copied' },
}

// Keys.

function pressed(event) {
  if (event.ctrlKey || event.metaKey || event.altKey || ['INPUT', 'SELECT', 'TEXTAREA'].includes(event.target.tagName)) return
  const key = letter(event)
  if (it.dialog && !['?', 'Escape'].includes(key)) return // who reads what a key does has not done it
  const state = it.trace.at(it.moment), node = state.nodes[it.node]
  const deed = name => { const found = node && nodeDeeds(node, state, protocol()).find(([verb]) => verb === name); if (found && it.live) act(found[1]) }
  const flying = it.trace.flying(it.moment).filter(arrow => arrow.from !== arrow.to)
  const button = event.target.tagName === 'BUTTON'
  const keys = {
    ' ': () => play(), ArrowRight: () => step(event.shiftKey ? 10 : 1), ArrowLeft: () => step(event.shiftKey ? -10 : -1),
    Home: () => { it.playing = false; show(0) }, End: () => { it.playing = false; show(it.seen) },
    w: () => deed(protocol().begins ? 'begin' : 'write'), r: () => deed('read'), x: () => deed(node?.up ? 'crash' : 'start'), z: () => deed(node?.paused ? 'resume' : 'pause'),
    p: () => deed(isolated(it.node, state) ? 'heal' : 'cut'), h: () => { if (state.cut.length && it.live) act('heal') },
    m: () => { const at = flying.findIndex(arrow => arrow.send === it.picked); it.picked = flying[(at + 1) % flying.length]?.send ?? null; redraw() },
    d: () => { if (it.picked !== null && it.live) act(`drop ${it.picked}`) }, n: () => { if (it.picked !== null && it.live) act(`deliver ${it.picked}`) },
    '+': () => { it.speed = Math.min(SPEEDS.length - 1, it.speed + 1); redraw() }, '-': () => { it.speed = Math.max(0, it.speed - 1); redraw() },
    '/': () => document.querySelector('.find')?.focus(),
    '?': () => { it.dialog = it.dialog === 'help' ? null : 'help'; redraw() },
    Escape: () => { Object.assign(it, { menu: null, dialog: null, picked: null }); redraw() },
  }
  const number = Number(key)
  if (number && state.nodes[number]) { it.node = number; redraw(); return }
  if (!(key in keys) || (button && key === ' ')) return
  event.preventDefault()
  keys[key]()
}

/** The key as this page names it, with Caps Lock and where keyboards have other letters. */
function letter({ key, code }) {
  const latin = key.length === 1 && key > '\x7f' && /^Key[A-Z]$/.test(code) ? code[3] : key
  return latin.length === 1 ? latin.toLowerCase() : latin
}

// What it looks like.

function Deeds({ state }) {
  const link = Array.isArray(it.menu) && it.menu, node = link ? null : state.nodes[it.menu]
  if (!node && !link) return null
  return html`<${Menu} name=${link ? `n${link[0]} – n${link[1]}` : `n${node.id}`} aside=${node && (node.up ? role(node.role) : say('down'))} beside=${link ? `[data-link='${link.join('-')}']` : `[data-node='${node.id}']`} onClose=${() => { it.menu = null; redraw() }}>
    ${(link ? linkDeeds(link, state) : nodeDeeds(node, state, protocol())).map(([verb, text]) => html`<button role="menuitem" class=${['write', 'read', 'begin', 'start'].includes(verb) ? 'first' : ''} onClick=${() => act(text)}>${icon(verb)}${say(link ? `link.${verb}` : `do.${verb}`)}</button>`)}<//>`
}

const closeDialog = () => { it.dialog = null; redraw() }

const KEYS = { space: 'Space', arrows: '← →', shift: 'Shift ← →', ends: 'Home End', digits: '1 – 9', enter: 'Enter', w: 'W', r: 'R', x: 'X', z: 'Z', p: 'P', h: 'H', m: 'M', d: 'D', n: 'N', speed: '- +', search: '/', escape: 'Esc' }

function Settings() {
  const { lies, look, name } = protocol()
  const change = field => event => open({ scenario: { ...it.scenario, [field]: Number(event.target.value) } })
  const now = { nodes: look.nodes, liars: 0, delay: 10, loss: 0, ...Object.fromEntries(Object.entries(it.scenario).filter(([, value]) => value !== null)) }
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
    ${it.live ? html`<select aria-label=${say('protocol')} value=${it.scenario.protocol} onChange=${event => open({ scenario: { protocol: event.target.value, seed: 1 } }, { playing: true })}>
      ${names.map(name => html`<option value=${name} selected=${name === it.scenario.protocol}>${wide(name)}</option>`)}</select>
      <button class="plain" title=${say('reroll')} aria-label=${say('reroll')} onClick=${() => open({ scenario: { ...it.scenario, seed: it.scenario.seed + 1 } }, { playing: it.playing || it.moment < 2 })}>${icon('dice')}<span class="seed">${it.scenario.seed}</span></button>
      <button class="plain" title=${say('settings')} aria-label=${say('settings')} onClick=${() => { it.dialog = 'settings'; redraw() }}>${icon('settings')}</button>
      ${about.lessons?.length > 0 && html`<button class="lessons" aria-label=${say('lessons')} onClick=${() => { it.dialog = 'lessons'; redraw() }}>${icon('lesson')}<span>${say('lessons')}</span></button>`}`
      : html`<b>${wide(protocol().name)}</b>`}
    <span class="gap"></span>
    <button class="plain" title=${say('share')} aria-label=${say('share')} onClick=${() => { it.dialog = 'share'; redraw() }}>${icon('share')}</button>
    <button class="plain" title=${say('theme')} aria-label=${say('theme')} onClick=${turn}>${icon('theme')}</button>
    <button class="plain" title=${say('help')} aria-label=${say('help')} onClick=${() => { it.dialog = 'help'; redraw() }}>${icon('help')}</button>
    <select class="language" aria-label="Language, 语言" value=${language()} onChange=${event => { speak(event.target.value); redraw() }}>
      ${Object.entries(languages).map(([code, name]) => html`<option value=${code} selected=${code === language()}>${name}</option>`)}</select>
  </header>`
}

function turn() {
  const dark = getComputedStyle(document.documentElement).colorScheme.startsWith('dark') || (!document.documentElement.dataset.theme && matchMedia('(prefers-color-scheme: dark)').matches)
  document.documentElement.dataset.theme = dark ? 'light' : 'dark'
  redraw()
}

/** Show the next moment, or the one before, in which `text` occurs: in what is told, or in a message. */
function find(text, by) {
  const wanted = text.trim().toLowerCase(), count = (it.live ? it.seen : it.trace.end) + 1
  if (!wanted) return
  for (let n = 1; n <= count; n++) {
    const moment = (it.moment + by * n + count * (n + 1)) % count, events = it.trace.of(moment)
    if (!`${narrate(events, protocol().look)} ${JSON.stringify(events.map(({ kind, what, text }) => [kind, what, text]))}`.toLowerCase().includes(wanted)) continue
    it.playing = false
    it.picked = null
    show(moment)
    return
  }
  tell(say('search.none', { text }))
}

/** Leave the recording for a live run that has come as far. */
function goOn() {
  inLine(async () => {
    const { alike, ...wanted } = await ask('follow', { moment: it.moment })
    it.live = true
    about.scenario = wanted.scenario
    open(wanted, { further: false })
    if (!alike) tell(say('follow.differs'))
  })
}

/** What this is and what one can do, until something was done. */
function Intro() {
  const replay = !it.live && about.trace?.header.replay
  if (replay) return html`<p class="intro"><span>${say('replay')} <code>${replay}</code></span><button onClick=${async () => { await copy(replay); tell(say('copied')) }}>${icon('share')}${say('replay.copy')}</button>
    ${about.follows && html`<button onClick=${goOn}>${icon('branch')}${say('follow')}</button>`}</p>`
  const { name, page } = protocol()
  if (!it.live || it.lesson || it.actions.length > it.given) return null
  const lesson = about.lessons?.find(known => known.scenario.protocol === name) ?? about.lessons?.[0]
  return html`<p class="intro"><span>${known(`about.${name}`) && html`${say(`about.${name}`)} ${page && html`${say('about.page')} <code>${page}</code>`} `}${say('ring.hint')}</span>
    ${lesson && html`<button onClick=${() => learn(lesson.name)}>${icon('lesson')}${say('lesson.first', { title: pick(lesson.title) })}</button>`}</p>`
}

function Time() {
  const ms = it.trace.time(it.moment) / 1000
  const button = (name, go, off) => html`<button class="plain" title=${say(name)} aria-label=${say(name)} disabled=${off} onClick=${go}>${icon(name)}</button>`
  const end = it.over || !it.live
  return html`<div class="time" role="group" aria-label=${say('where')}>
    ${button('first', () => { it.playing = false; show(0) }, it.moment === 0)}${button('back', () => step(-1), it.moment === 0)}
    <button class="go" aria-label=${say(it.playing ? 'pause' : 'play')} title=${say(it.playing ? 'pause' : 'play')} onClick=${() => play()}>${icon(it.playing ? 'pause' : 'play')}</button>
    ${button('forward', () => step(1), end && it.moment >= it.trace.end)}${button('last', () => { it.playing = false; show(it.live ? it.seen : it.trace.end) }, it.moment >= (it.live ? it.seen : it.trace.end))}
    <input class="scrub" type="range" aria-label=${say('where')} min="0" max=${Math.max(1, it.live ? it.seen : it.trace.end)} value=${it.moment} onInput=${event => { it.playing = false; show(Number(event.target.value)) }} />
    <output title=${say('of', { moment: it.moment })}>${ms < 1000 ? `${ms.toFixed(0)} ms` : `${(ms / 1000).toFixed(2)} s`}</output>
    <input class="speed" type="range" aria-label=${say('speed')} title=${say('speed')} min="0" max=${SPEEDS.length - 1} value=${it.speed} onInput=${event => { it.speed = Number(event.target.value); redraw() }} />
    <input class="find" type="search" placeholder=${say('search')} aria-label=${say('search')} onKeyDown=${event => {
      if (event.key === 'Enter') find(event.target.value, event.shiftKey ? -1 : 1)
      if (event.key === 'Escape') event.target.blur()
    }} />
    ${it.ways.length > 0 && html`<span class="ways" role="group" aria-label=${say('branches')}>${icon('branch')}${Array.from({ length: Math.max(it.ways.length, it.way + 1) }, (_, n) => html`
      <button aria-pressed=${n === it.way} title=${(n === it.way ? it : it.ways[n]).actions.at(-1) ?? say('branch.first')} onClick=${() => n !== it.way && goBackTo(n)}>${n + 1}</button>`)}</span>`}
  </div>`
}

function App() {
  const [, again] = useState(0)
  redraw = () => again(count => count + 1)
  useEffect(() => { addEventListener('keydown', pressed); return () => removeEventListener('keydown', pressed) }, [])
  if (!it.trace.events.length) return html`<${Bar} /><main class="empty"></main>${it.notice && html`<p class="notice" role="alert">${it.notice}</p>`}`
  const { look } = protocol()
  const { ids } = it.trace, now = it.trace.at(it.moment)
  const state = { ...now, nodes: Object.fromEntries(ids.map(id => [id, now.nodes[id] ?? { id, up: false, absent: !it.live && !it.trace.lanes[id], attributes: {} }])) }
  const flying = it.trace.flying(it.moment).filter(arrow => !arrow.lost || arrow.ends > it.moment)
  const progress = arrow => {
    const begins = it.trace.xs[arrow.begins], ends = it.trace.xs[arrow.ends] ?? begins + 60
    const far = Math.max(0, Math.min(1, (it.pos - begins) / Math.max(1, ends - begins)))
    return arrow.lost ? far * 0.6 : far
  }
  const lesson = about.lessons?.find(known => known.name === it.lesson)
  const timers = {}
  for (const choice of (!it.playing && it.choices) || []) if (choice.kind === 'fire') timers[choice.node] ??= { what: choice.what, left: choice.due - it.trace.time(it.moment) }
  const said = narrate(it.trace.of(it.moment), look)
  const violation = it.trace.violation?.moment <= it.seen ? it.trace.violation : null
  const quiet = it.live && it.over && it.moment === it.trace.end && !violation && state.ops.length === 0
  const choose = arrow => { Object.assign(it, { picked: arrow.send, playing: false }); show(it.moment) }
  return html`
    <${Bar} />
    ${lesson && html`<${Lesson} lesson=${lesson} after=${about.lessons[about.lessons.indexOf(lesson) + 1]} task=${it.task} done=${it.praised >= it.task} astray=${astray()} guess=${it.guess}
      onGuess=${guess => { it.guess = guess; redraw() }} onNext=${() => { Object.assign(it, { task: it.task + 1, guess: null }); show(it.moment) }} onShow=${() => learn(it.lesson, it.task, true)} onAgain=${() => learn(it.lesson, it.task)} learn=${learn} leave=${leaveLesson} />`}
    <main>
      <section class="stage">
        <${Ring} state=${state} flying=${flying} progress=${progress} look=${look} chosen=${it.node} picked=${it.picked} hint=${quiet} trace=${it.trace} live=${it.live} timers=${timers}
          onOpen=${id => { it.node = id; it.menu = it.live ? id : null; redraw() }} onCut=${cut} onLink=${link => { it.menu = link; redraw() }} onPick=${choose} />
        ${it.live && state.cut.length > 0 && html`<button class="heal" onClick=${() => act('heal')}>${icon('heal')}${say('heal')}</button>`}
        ${it.menu && html`<${Deeds} state=${state} />`}
      </section>
      <section class="flow ${lesson ? 'learning' : ''}">
        <p class="said ${violation?.moment === it.moment ? 'bad' : ''}" aria-live=${it.playing ? 'off' : 'polite'}>${said}</p>
        <${Diagram} trace=${it.trace} ids=${ids} pos=${it.pos} moment=${it.moment} seen=${it.seen} picked=${it.picked} lit=${violation?.moment === it.moment ? violation.event : null} look=${look}
          onPick=${choose} onDelay=${it.live && ((arrow, ms) => act(`delay ${arrow.send} ${ms}`))} onSeek=${moment => { it.playing = false; it.picked = null; show(moment) }} />
        ${lesson && html`<${Logs} state=${state} moment=${it.moment} look=${look} />`}
        ${it.picked !== null && html`<${Message} trace=${it.trace} send=${it.picked} moment=${it.moment} live=${it.live} onAct=${act} onClose=${() => { it.picked = null; redraw() }} />`}
      </section>
      <${Intro} />
      <${Time} />
      <section class="cards">
        <div>${!lesson && html`<${Logs} state=${state} moment=${it.moment} look=${look} />`}
        <${Clients} state=${state} verdict=${it.verdict} /></div>
        <div><${NodeState} state=${state} moment=${it.moment} chosen=${it.node} look=${look} onChoose=${id => { it.node = id; redraw() }} />
        <${Specified} specification=${it.specification} chosen=${it.node} stale=${it.playing} /></div>
        <div><${Next} choices=${it.choices} stale=${it.playing} live=${it.live} onAct=${act} />
        <${Promises} protocol=${protocol()} violation=${violation} moment=${it.moment} onSeek=${moment => { it.playing = false; show(moment) }} /></div>
      </section>
    </main>
    ${it.dialog === 'help' && html`<${Dialog} name="help" onClose=${closeDialog}><dl>${Object.entries(KEYS).map(([key, sign]) => html`<div><dt>${sign.split(' ').filter(part => part !== '–').map(part => html`<kbd>${part}</kbd> `)}</dt><dd>${say(`key.${key}`)}</dd></div>`)}</dl><//>`}
    ${it.dialog === 'settings' && html`<${Settings} />`}
    ${it.dialog === 'share' && html`<${Dialog} name="share" onClose=${closeDialog}>${Object.entries(shares).filter(([name]) => it.live || name.startsWith('save')).map(([name, go]) => html`
      <button onClick=${async () => { const done = await go(); it.dialog = null; tell(say(done)) }}>${say(name)}</button>`)}<//>`}
    ${it.dialog === 'lessons' && html`<${Dialog} name="lessons" onClose=${closeDialog}><${LessonList} lessons=${about.lessons} now=${it.lesson} learn=${learn} leave=${leaveLesson} /><//>`}
    ${it.notice && html`<p class="notice" role="status">${it.notice}</p>`}`
}

// After a click, Space plays and arrows step: what was clicked gives the keyboard back to the page.
let pointed = false
addEventListener('pointerdown', () => { pointed = true }, true)
addEventListener('keydown', () => { pointed = false }, true)
const giveBack = event => { if (pointed) event.target.closest?.('main button, main input[type=range], .bar button, .bar select, .lesson button')?.blur() }
addEventListener('change', giveBack)
addEventListener('click', event => { if (event.detail && event.target.tagName !== 'SELECT') giveBack(event) })
render(html`<${App} />`, document.getElementById('app'))
matchMedia('(prefers-color-scheme: dark)').addEventListener('change', () => redraw())
if (about.trace) {
  it.trace = new Trace(Math.max(1.2, Math.min(6, 40 / about.trace.starts.length)))
  it.trace.add(about.trace.events, about.trace.starts)
  if (about.trace.header.source === 'simulator') it.trace.settle()
  it.scenario = { protocol: about.trace.header.protocol }
  document.title = say('title', { protocol: it.scenario.protocol })
  it.over = true
  it.seen = it.trace.end
  show(it.trace.violation ? it.trace.violation.moment : 0)
} else {
  const asked = fromHash(location.hash)
  const start = asked ?? { scenario: about.scenario }
  open({ ...start, scenario: { seed: 1, ...start.scenario } }, { playing: !asked?.moment && !calm, further: false })
  addEventListener('hashchange', () => { address = location.href; const other = fromHash(location.hash); if (other) open({ ...other, scenario: { seed: 1, ...other.scenario } }, { further: false }) })
}
