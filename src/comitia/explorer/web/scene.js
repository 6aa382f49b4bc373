// The picture of a story's scene: where its nodes, clients and messages are at each instant.
import { html } from 'preact'
import { pick, say } from 'i18n'
import { entries } from 'panels'
import { RADIUS, Ring, alongLink, captionLines } from 'ring'
import { Trace } from 'trace'
import { QuorumLegend, Tally, Value, ValueRow, measureLabel, valueText } from 'values'

const ACTION_MS = 900, LONGEST_SCREEN_MS = 8000
const ACTIONS = ['invoke', 'crash', 'start', 'partition', 'heal', 'pause']
const WIDTH = 520, LINE = 18, ROW = 30
// Two rows, so that what a node holds can stand above or below it, clear of all links.
const PLACES = {
  1: [[220, 60]],
  2: [[70, 60], [330, 60]],
  3: [[260, 0], [410, 215], [110, 215]],
  4: [[128, 0], [392, 0], [392, 210], [128, 210]],
  5: [[150, 0], [370, 0], [435, 185], [260, 245], [85, 185]],
  6: [[85, 45], [260, 0], [435, 45], [85, 225], [435, 225], [260, 270]],
  7: [[55, 90], [160, 0], [360, 0], [465, 90], [95, 235], [260, 275], [425, 235]],
}
const MOST_LABELS = 6 // of more messages at once, only the colours and the lies are shown
const RESTING_PLACES = [0.5, 0.6, 0.4, 0.7, 0.3, 0.78, 0.22, 0.85, 0.15]

/** The trace of a scene, with x as the milliseconds at which a reader sees each moment. */
function paced({ events, starts, screens }) {
  const trace = new Trace().add(events, starts)
  const duration = m => (ACTIONS.includes(events[starts[m]].kind) ? ACTION_MS : m === 1 && trace.time(m) ? 3 * ACTION_MS : 40 + 420 * Math.log1p((trace.time(m) - trace.time(m - 1)) / 2000))
  for (const { first, last } of [...screens, { first: screens.at(-1).last, last: trace.end }]) {
    const durations = Array.from({ length: last - first }, (_, n) => duration(first + n + 1))
    const haste = Math.max(1, durations.reduce((sum, ms) => sum + ms, 0) / LONGEST_SCREEN_MS)
    durations.forEach((ms, n) => { trace.xs[first + n + 1] = trace.xs[first + n] + ms / haste })
  }
  return trace
}

/** The protocol's look, without what the story has not explained yet. */
function revealedLook(look, shown) {
  const epoch = look.epoch === 'ballot' && !look.log ? 'promised' : look.epoch
  return { ...look, seeks: shown.has('timers') ? look.seeks : [], states: [], anonymous: !shown.has('roles'), epoch: shown.has('epochs') ? epoch : '' }
}

function layoutOf(ids, look, tallies) {
  const places = PLACES[ids.length], lines = Math.max(1, Number(!look.anonymous) + Number(Boolean(look.epoch)))
  const below = RADIUS + 20 + LINE * lines + ROW * (1 + tallies), above = ids.length === 3 ? below - LINE * lines : ids.length < 3 ? 50 : below
  const lowest = Math.max(...places.map(([, y]) => y)), clientY = above + (ids.length < 3 ? 60 : ids.length === 3 ? 50 : 108)
  const byId = of => Object.fromEntries(ids.map((id, n) => [id, of(places[n])]))
  return {
    width: ids.length < 3 ? 400 : WIDTH, height: above + lowest + below, room: { 5: 168, 6: 168, 7: 124 }[ids.length] ?? 215,
    at: byId(([x, y]) => [x, y + above]),
    sides: byId(([, y]) => (y > 100 || ids.length < 3 ? 'below' : ids.length === 3 ? 'beside' : 'above')),
    clients: { 1: [[60, clientY]], 2: [[155, 45], [245, 45]] }[ids.length] ?? [[38, clientY], [WIDTH - 38, clientY]],
  }
}

const sharedArea = (a, b) => Math.max(0, Math.min(a.right, b.right) - Math.max(a.left, b.left)) * Math.max(0, Math.min(a.bottom, b.bottom) - Math.max(a.top, b.top))

/** For each of `arrows`, how far along its link it rests, so that its label covers as little as possible. */
function restingPlaces(arrows, label, at) {
  const nodes = Object.values(at).map(([x, y]) => ({ left: x - RADIUS, right: x + RADIUS, top: y - RADIUS, bottom: y + RADIUS }))
  const isOpposed = arrow => arrows.some(other => other.from === arrow.to && other.to === arrow.from)
  const options = arrows.map(arrow => RESTING_PLACES.filter(part => part < 0.25 || !isOpposed(arrow) || !label(arrow)).map(part => {
    const [x, y] = alongLink(at[arrow.from], at[arrow.to], part), { width, top, bottom } = label(arrow) ?? { width: 8, top: -4, bottom: 4 }
    return { part, left: x - width / 2 - 8, right: x + width / 2 + 8, top: y + top - 6, bottom: y + bottom + 6 }
  }))
  const chosen = []
  for (let pass = 0; pass < 3; pass++) {
    options.forEach((boxes, n) => {
      const others = [...nodes, ...chosen.filter((_, other) => other !== n)]
      const covered = boxes.map(box => others.reduce((sum, other) => sum + sharedArea(box, other), 0))
      chosen[n] = boxes[covered.indexOf(Math.min(...covered))]
    })
  }
  return new Map(arrows.map((arrow, n) => [arrow, chosen[n].part]))
}

/** Everything about `scene` that is the same in all frames.  Each screen plays from x = `start` to `end`. */
export function stageScene(scene) {
  const trace = paced(scene), revealed = count => new Set(scene.screens.slice(0, count).flatMap(({ reveals }) => reveals.split(' ')))
  const layout = layoutOf(trace.ids, revealedLook(scene.look, revealed(Infinity)), Math.max(...scene.screens.map(({ tallies }) => tallies.length)))
  if (trace.ids.length > 4) layout.links = new Set(trace.arrows.flatMap(({ from, to }) => [`${from}-${to}`, `${to}-${from}`]))
  const onLinks = moment => trace.flying(moment).filter(arrow => arrow.from !== arrow.to)
  const labelled = moment => onLinks(moment).filter(arrow => measureLabel(trace.label(arrow)))
  const crowded = new Set(trace.arrows.filter(arrow => labelled(arrow.begins).length > MOST_LABELS))
  for (const { last } of scene.screens) if (labelled(last).length > MOST_LABELS) labelled(last).forEach(arrow => crowded.add(arrow))
  let end = trace.xs[scene.screens[0].first]
  const screens = scene.screens.map((screen, n) => {
    const start = end, shown = revealed(n + 1)
    // If the next screen speaks of the same moment, the messages set out there.
    const flying = n === 0 && scene.screens[1]?.last === screen.last ? [] : onLinks(screen.last)
    const label = arrow => {
      const written = trace.label(arrow)
      if (screen.labels) return screen.labels.includes(trace.body(arrow).type) ? measureLabel(written) : null
      if (written.says === 'heartbeat' && !screen.reveals.includes('heartbeats')) return null
      return crowded.has(arrow) && !written.truth ? null : measureLabel(written)
    }
    // The messages travel in time that is inserted here, so the picture rests in exactly the state that the screen describes.
    const travel = flying.length && (n < 2 || screen.last > screen.first) ? ACTION_MS : 0
    for (let m = screen.last + 1; m <= trace.end; m++) trace.xs[m] += travel
    end = Math.max(start, trace.xs[screen.last] + travel)
    return { ...screen, start, end, shown, label, look: revealedLook(scene.look, shown), rests: restingPlaces(flying, label, layout.at) }
  })
  return { trace, layout, screens, timers: scene.timers, hasValley: scene.scenario.protocol === 'two_generals' }
}

/** How far along its link `arrow` is at `x`, on its way through the places at which it rests. */
function progress({ trace, screens }, arrow, x) {
  const rests = screens.filter(({ rests }) => rests.has(arrow)).map(({ end, rests }) => [end, rests.get(arrow)])
  const stops = [[trace.xs[arrow.begins], 0], ...rests, [trace.xs[arrow.ends] ?? Infinity, arrow.lost ? 0.6 : 1]]
  const passed = stops.findLastIndex(([when]) => when <= x), [[since, from], [until, to] = [Infinity, from]] = stops.slice(passed)
  return from + ((to - from) * (x - since)) / (until - since)
}

const written = value => (String(value).includes('=') ? value : `x=${value}`)

/** A client at `from` whose request goes to the node at `to`; `sending` is how far it has come, from 0 to 1. */
function Client({ op, from: [x, y], to, sending }) {
  const [[x1, y1], [x2, y2], [px, py]] = [0, 1, sending].map(part => alongLink([x, y], to, part)), reads = op.f === 'read'
  const answer = op.result && !reads ? valueText(written(op.result)) : say(reads ? 'story.read' : 'story.done')
  const status = op.ended === 'ok' ? `✓ ${answer}` : say(op.ended ? 'story.unanswered' : 'story.waits')
  const value = !reads ? written(op.value) : op.ended !== 'ok' ? 'x=?' : op.result ? written(op.result) : 'empty'
  return html`<g class="client ${op.ended ?? ''}">
    <line x1=${x1} y1=${y1} x2=${x2} y2=${y2} />
    <path transform="translate(${x} ${y})" d="M0-20a9 9 0 100 18 9 9 0 000-18M-17 19a17 16 0 0134 0z" />
    <text class=${sending < 1 ? 'who' : 'status'} x=${x} y=${y - 28}>${sending < 1 ? say('story.client') : status}</text>
    <${Value} x=${sending < 1 ? px : x} y=${sending < 1 ? py : y + 38} value=${value} /></g>`
}

/** The clients that wait, or have been answered on this screen.  `part` is the time towards the next moment, from 0 to 1. */
function Clients({ stage: { trace, layout }, screen, moment, part }) {
  const state = trace.at(moment), asked = op => trace.of(trace.moment[op.event]).find(event => event.node)?.node
  // A request travels to its node before the moment at which the node receives it.
  const coming = part > 0 ? trace.of(moment + 1).filter(event => event.kind === 'invoke').map(event => ({ ...event.what, event: event.i, sending: part })) : []
  const current = state.ops.filter(op => (op.ended ? screen.keepsClients || op.endedAt > screen.first : state.nodes[asked(op)]?.up))
  const ops = [...current, ...coming].filter(asked).slice(-layout.clients.length)
  const across = ops.map(op => layout.at[asked(op)][0])
  const firstIsRight = layout.clients.length > 1 && across[0] > (across[1] ?? WIDTH / 2)
  return ops.map((op, n) => html`<${Client} key=${op.event} op=${op} from=${layout.clients[firstIsRight ? 1 - n : n]} to=${layout.at[asked(op)]} sending=${op.sending ?? 1} />`)
}

/** What `node` holds, and its tallies, in rows that lead away from the links. */
function Holdings({ node, layout, screen: { look, tallies } }) {
  const [x, y] = layout.at[node.id], side = layout.sides[node.id]
  const held = node.picture?.held.length ? node.picture.held : entries(node, look).filter(({ value }) => value)
  const counted = node.up ? tallies.flatMap(kind => node.picture?.tallies.find(tally => tally.kind === kind) ?? []) : []
  const caption = side === 'beside' ? 0 : LINE * captionLines(node, look).length
  const row = n => y + (side === 'below' ? 1 : -1) * (RADIUS + 29 + caption + ROW * n)
  return html`<g class="held ${node.up ? '' : 'off'}" data-log=${node.id}>
    <g transform="translate(${x} ${row(0)})"><${ValueRow} values=${held} room=${layout.room} /></g>
    ${counted.map((tally, n) => html`<${Tally} x=${x} y=${row(held.length ? n + 1 : n)} tally=${tally} room=${layout.room} />`)}</g>`
}

/** The hills of the Two Generals, and the enemy's tents between them. */
const Valley = () => html`<g class="valley"><path d="M0 235C14 180 22 142 70 142S125 215 165 215h70c40 0 47-73 95-73s56 38 70 93z" />
  <path class="tents" d="M168 215l10-16 10 16zm20 0l12-22 12 22zm24 0l10-16 10 16z" /></g>`

export function ScenePicture({ stage, screen, x }) {
  const { trace, layout } = stage, moment = Math.min(trace.near(x), screen.last), state = trace.at(moment)
  const next = Math.min(moment + 1, screen.last), since = Math.max(trace.xs[moment], screen.start), part = next > moment ? (x - since) / (trace.xs[next] - since) : 0
  const nodes = Object.fromEntries(trace.ids.map(id => [id, { ...state.nodes[id], leader: screen.look.anonymous ? null : state.nodes[id].leader }]))
  const time = trace.time(moment) + part * (trace.time(next) - trace.time(moment))
  const running = screen.shown.has('timers') ? stage.timers[moment] : []
  const timers = Object.fromEntries(running.map(([id, what, due]) => [id, { what, left: Math.max(0, due - time), longest: 600_000 }]))
  const quorums = moment === screen.last ? screen.quorums.map(({ name, members }) => ({ name: pick(name), members })) : []
  // A message that was lost on an intact link stays in sight until the screen ends.
  const lost = trace.arrows.filter(arrow => arrow.lost && arrow.ends > Math.max(screen.first, arrow.begins) && arrow.ends <= moment && !trace.events[arrow.end].text)
  return html`<${Ring} state=${{ ...state, nodes }} flying=${trace.flying(moment)} lost=${lost} progress=${arrow => progress(stage, arrow, x)} trace=${trace} look=${screen.look} timers=${timers} layout=${layout} label=${screen.label} quorums=${quorums}>
      ${stage.hasValley && html`<${Valley} />`}
      <${Clients} stage=${stage} screen=${screen} moment=${moment} part=${part} />
      ${trace.ids.map(id => html`<${Holdings} node=${nodes[id]} layout=${layout} screen=${screen} />`)}<//>
    ${stage.screens.some(each => each.quorums.length) && html`<${QuorumLegend} quorums=${quorums} />`}`
}
