// Plays a recorded story (story.py): one sentence, one picture and one button for each screen.
import { html, useEffect, useLayoutEffect, useMemo, useState } from 'preact'
import { about } from 'backend'
import { era, ink } from 'colours'
import { Bar } from 'controls'
import { icon } from 'icons'
import { known, pick, say, short } from 'i18n'
import { entries } from 'panels'
import { RADIUS, Ring } from 'ring'
import { open, reducedMotion, tell } from 'run'
import { Trace } from 'trace'

const ACTION_MS = 900, LONGEST_SCREEN_MS = 8000
const ACTIONS = ['invoke', 'crash', 'start', 'partition', 'heal']
const LAYOUTS = {
  1: { width: 380, height: 330, at: { 1: [210, 155] }, clients: [[48, 155]] },
  3: { width: 480, height: 440, at: { 1: [240, 104], 2: [384, 306], 3: [96, 306] }, clients: [[52, 132], [428, 176]] },
}

/** The trace of a scene, with x as the milliseconds at which a reader sees each moment. */
function paced({ events, starts, screens }) {
  const trace = new Trace().add(events, starts)
  const duration = m => (ACTIONS.includes(events[starts[m]].kind) ? ACTION_MS : m === 1 && trace.time(m) ? 3 * ACTION_MS : 40 + 420 * Math.log1p((trace.time(m) - trace.time(m - 1)) / 2000))
  for (const { first, last } of screens) {
    const durations = Array.from({ length: last - first }, (_, n) => duration(first + n + 1))
    const haste = Math.max(1, durations.reduce((sum, ms) => sum + ms, 0) / LONGEST_SCREEN_MS)
    durations.forEach((ms, n) => { trace.xs[first + n + 1] = trace.xs[first + n] + ms / haste })
  }
  return trace
}

/** The x at which the picture of `screen` comes to rest. */
function endOf(screen, trace) {
  const arrivals = trace.flying(screen.last).filter(arrow => arrow.from !== arrow.to).map(arrow => trace.xs[arrow.ends])
  return screen.midway ? (trace.xs[screen.last] + Math.min(...arrivals)) / 2 : trace.xs[screen.last]
}

const written = value => (String(value).includes('=') ? value : `x=${value}`)
const colours = value => { const number = Number(value.split('=')[1]); return `--era:${era(number)};--ink:${ink(number)}` }

/** A value in the colour that it has throughout the story. */
const Value = ({ x = 0, y = 0, value, committed }) => html`<g class="value ${committed ? 'done' : ''}" transform="translate(${x} ${y})" style=${colours(value)}>
  <rect x="-23" y="-14" width="46" height="28" rx="7" /><text y="5">${value}</text></g>`

/** The values that `node` holds: its log without the no-ops, or the value that it has accepted in Paxos. */
function values(node, look) {
  if (look.log) return entries(node, look).filter(({ value }) => value)
  const value = node.attributes.chosen ?? node.attributes.max_val
  return value ? [{ value: written(value), committed: Boolean(node.attributes.chosen) }] : []
}

/** A message in a few plain words; nothing for a heartbeat or an acknowledgement. */
function label({ type, value, entries: carried, vote_granted: granted, n, v, val }) {
  const copied = value ?? carried?.findLast(entry => entry.value)?.value
  if (copied) return html`<${Value} value=${copied} />`
  const key = `says.${granted === undefined ? (val ? 'reported' : type) : granted ? 'granted' : 'refused'}`
  if (!known(key)) return null
  const text = say(key, { ballot: short(n), value: written(v ?? val) })
  const width = 20 + [...text].reduce((sum, letter) => sum + (letter > '\u2e80' ? 13 : 7), 0)
  return html`<g class="says"><rect x=${-width / 2} y="-12" width=${width} height="24" rx="12" /><text y="4.5">${text}</text></g>`
}

/** A client at `from` whose write goes to the node at `to`; `sending` is how far it has come, from 0 to 1. */
function Client({ op, from: [x, y], to: [u, v], sending }) {
  const long = Math.hypot(u - x, v - y), along = far => [x + ((u - x) * far) / long, y + ((v - y) * far) / long]
  const [[x1, y1], [x2, y2]] = [along(34), along(long - RADIUS - 10)], value = written(op.value)
  const status = op.ended === 'ok' ? `✓ ${op.result ? written(op.result) : say('story.done')}` : op.ended ? say('story.unanswered') : say('story.waits')
  const [px, py] = sending < 1 ? along(40 + sending * (long - RADIUS - 60)) : along((long - 7) / 2)
  return html`<g class="client ${op.ended ?? ''}">
    <line x1=${x1} y1=${y1} x2=${x2} y2=${y2} />
    <path transform="translate(${x} ${y})" d="M0-20a9 9 0 100 18 9 9 0 000-18M-17 19a17 16 0 0134 0z" />
    <text class="who" x=${x} y=${y - (sending < 1 ? 30 : 48)}>${say('story.client')}</text>
    ${sending >= 1 && html`<text class="status" x=${x} y=${y - 30}>${status}</text>`}
    <${Value} x=${px} y=${py} value=${value} /></g>`
}

function Picture({ scene, trace, screen, shown, x }) {
  const moment = trace.near(x), state = trace.at(moment)
  const next = Math.min(moment + 1, trace.end), part = next > moment ? (x - trace.xs[moment]) / (trace.xs[next] - trace.xs[moment]) : 0
  const layout = LAYOUTS[trace.ids.length], roles = shown.has('roles'), ballots = scene.look.epoch === 'ballot'
  const look = { ...scene.look, seeks: shown.has('timers') ? scene.look.seeks : [], anonymous: !roles, epoch: shown.has('epochs') ? (ballots ? 'promised' : scene.look.epoch) : '' }
  const nodes = Object.fromEntries(trace.ids.map(id => [id, { ...state.nodes[id], leader: roles ? state.nodes[id].leader : null }]))
  const time = trace.time(moment) + part * (trace.time(next) - trace.time(moment))
  const running = shown.has('timers') ? scene.timers[moment].filter(([, what]) => what === 'election') : []
  const timers = Object.fromEntries(running.map(([id, what, due]) => [id, { what, left: Math.max(0, due - time), longest: 600_000 }]))
  // A write travels to its node before the moment at which the node receives it.
  const coming = trace.of(next).filter(event => part > 0 && event.kind === 'invoke').map(event => ({ ...event.what, event: event.i, sending: part }))
  const asked = op => trace.events[op.event + 1].node, target = op => layout.at[asked(op)]
  const ops = [...state.ops.filter(op => nodes[asked(op)].up && (!op.ended || op.endedAt > screen.first)), ...coming].slice(-layout.clients.length)
  const sides = ops.map(op => Number(layout.clients.length > 1 && target(op)[0] > layout.width / 2))
  if (sides[0] === sides[1]) sides[1] = 1 - sides[0]
  return html`<${Ring} state=${{ ...state, nodes }} flying=${trace.flying(moment)} progress=${arrow => trace.progress(arrow, x)} trace=${trace} look=${look} timers=${timers} layout=${layout} label=${arrow => label(trace.body(arrow))}>
    ${ops.map((op, n) => html`<${Client} key=${op.event} op=${op} from=${layout.clients[sides[n]]} to=${target(op)} sending=${op.sending ?? 1} />`)}
    ${trace.ids.map(id => {
      const [cx, cy] = layout.at[id], held = values(nodes[id], scene.look), y = cy < 150 ? cy - 62 : cy + (look.epoch || roles ? 100 : 78)
      return html`<g class="held ${nodes[id].up ? '' : 'off'}" data-log=${id}>${held.map((entry, n) => html`<${Value} key=${`${n} ${entry.value}`} x=${cx + 51 * (n - (held.length - 1) / 2)} y=${y} ...${entry} />`)}</g>`
    })}<//>`
}

/** The time since `key` last changed, up to `duration`; the component is rendered for every frame until then. */
function useElapsed(key, duration) {
  const [clock, setClock] = useState({})
  useEffect(() => {
    let began, frame
    const tick = now => {
      began ??= now
      setClock({ key, elapsed: now - began })
      if (now - began < duration) frame = requestAnimationFrame(tick)
    }
    if (!reducedMotion) frame = requestAnimationFrame(tick)
    return () => cancelAnimationFrame(frame)
  }, [key])
  return reducedMotion ? duration : Math.min(duration, clock.key === key ? clock.elapsed : 0)
}

export function Story({ name, screen: number }) {
  const story = about.stories.find(known => known.name === name)
  const screens = story.scenes.flatMap(scene => scene.screens.map(screen => ({ scene, screen })))
  const { scene, screen } = screens[number], last = number === screens.length - 1
  const trace = useMemo(() => paced(scene), [scene])
  const [replays, setReplays] = useState(0)
  const index = scene.screens.indexOf(screen), start = index ? endOf(scene.screens[index - 1], trace) : trace.xs[screen.first], end = endOf(screen, trace)
  const duration = end - start, elapsed = useElapsed(`${name} ${number} ${replays}`, duration)
  const shown = new Set(scene.screens.slice(0, index + 1).map(({ reveals }) => reveals))
  const forward = () => (last ? open({ scenario: scene.scenario, actions: scene.actions, moment: screen.last }) : tell(name, number + 1))
  const back = () => tell(name, number - 1)
  useLayoutEffect(() => {
    const pressed = event => {
      const onControl = ['BUTTON', 'SELECT'].includes(event.target.tagName), activates = [' ', 'Enter'].includes(event.key)
      const go = { ArrowRight: forward, PageDown: forward, ' ': forward, Enter: forward, ArrowLeft: back, PageUp: back }[event.key]
      if (!go || event.altKey || event.ctrlKey || event.metaKey || event.target.tagName === 'SELECT' || (onControl && activates)) return
      event.preventDefault()
      event.stopImmediatePropagation() // or the laboratory, which the last screen opens, would take the key as well
      go()
    }
    addEventListener('keydown', pressed, true)
    return () => removeEventListener('keydown', pressed, true)
  }, [name, number])
  return html`<div class="story" data-playing=${elapsed < duration}>
    <${Bar}>
      <span class="tabs">${about.stories.map(other => html`<button aria-pressed=${other === story} onClick=${() => tell(other.name, 0, { further: true })}>${pick(other.title)}</button>`)}</span>
      <span class="gap"></span><button class="text skip" onClick=${() => open({ scenario: { protocol: name } }, { playing: !reducedMotion })}>${say('story.skip')}</button><//>
    <main>
      <figure><${Picture} scene=${scene} trace=${trace} screen=${screen} shown=${shown} x=${elapsed < duration ? start + elapsed : end} /></figure>
      <section>
        <div class="words" aria-live="polite"><div key=${`${name} ${number}`}><h2>${pick(screen.title)}</h2><p>${pick(screen.says)}</p></div></div>
        <nav>
          <button class="main" onClick=${forward}>${say(last ? 'story.open' : 'story.next')}${icon('forward')}</button>
          ${number > 0 && html`<button class="plain back" title=${say('story.back')} aria-label=${say('story.back')} onClick=${back}>${icon('back')}</button>`}
          ${duration > 0 && !reducedMotion && html`<button class="plain again" title=${say('story.again')} aria-label=${say('story.again')} onClick=${() => setReplays(replays + 1)}>${icon('again')}</button>`}
        </nav>
        <span class="steps" role="img" aria-label=${say('story.screen', { number: number + 1, count: screens.length })}>${screens.map((_, n) => html`<i class=${n <= number ? 'past' : ''}></i>`)}</span>
      </section>
    </main></div>`
}
