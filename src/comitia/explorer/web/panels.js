// The panels that describe the current moment: logs, a node's state, next events, invariants, clients.
import { html, useState } from 'preact'
import { era, ink } from 'colours'
import { icon } from 'icons'
import { ballots, brief, client, named, say, short, violated } from 'i18n'

const follow = (value, fields) => fields.reduce((found, field) => found?.[field], value)
const plainValue = value => (typeof value === 'string' ? value : short(value, 12))

export function Card({ name, title, aside, children }) {
  return html`<section class="card ${name}" aria-label=${title}><header><h2>${title}</h2>${aside}</header>${children}</section>`
}

export function Logs({ state, moment, look }) {
  const nodes = Object.values(state.nodes)
  const logs = nodes.map(node => {
    const log = look.log ? node.attributes[look.log] : null
    return { node, items: log?.items?.map((item, n) => ({ slot: log.first + n, item })).filter(({ slot }) => slot > 0) ?? [] }
  })
  const leader = nodes.filter(node => node.up && node.leader === node.id).sort((a, b) => b.epoch - a.epoch)[0]
  const known = id => (look.known?.length && leader ? follow(leader.attributes[look.known[0]]?.[id], look.known.slice(1)) : undefined)
  const last = Math.max(0, ...logs.flatMap(({ items }) => items.map(({ slot }) => slot)))
  const slots = Array.from({ length: Math.min(last, 7) }, (_, n) => last - Math.min(last, 7) + n + 1)
  if (!look.log) {
    return look.fields.length > 0 && html`<${Card} name="logs" title=${say('beside')}><div class="scroll"><table class="beside">
      <thead><tr><th></th>${look.fields.map(name => html`<th scope="col">${named('field', name)}</th>`)}</tr></thead>
      <tbody>${nodes.map(node => html`<tr class=${node.up ? '' : 'off'}><th scope="row">n${node.id}</th>
        ${look.fields.map(name => html`<td class=${node.when === moment && node.changed?.includes(name) ? 'fresh' : ''} title=${short(node.attributes[name], 400)}>${name in node.attributes ? html`${brief(node.attributes[name])}${ballots(node.attributes[name]).map(ballot => html` <i class="ballot" style=${`--era:${era(ballot)}`} title=${short(ballot)}></i>`)}` : ''}</td>`)}</tr>`)}</tbody></table></div><//>`
  }
  return html`<${Card} name="logs" title=${say('logs')} aside=${last > 0 && html`<small>${say(look.known?.length ? 'logs.hints' : 'logs.hint')}</small>`}>
    ${last === 0 ? html`<p class="quiet">${say('no.log')}</p>` : html`<div class="scroll"><table>
      <thead><tr><th></th>${slots.map(slot => html`<th scope="col">${slot}</th>`)}</tr></thead>
      <tbody>${logs.map(({ node, items }) => html`<tr class=${node.up ? '' : 'off'}><th scope="row">n${node.id}</th>
        ${slots.map(slot => {
          const found = items.find(entry => entry.slot === slot)
          if (!found?.item) return html`<td></td>`
          const at = look.era.length ? follow(found.item, look.era) : 0
          const epoch = typeof at === 'object' ? at : Math.floor(Number(at) / look.eras)
          const value = follow(found.item, look.value)
          const done = slot <= (node.committed ?? 0)
          return html`<td><span class="entry ${done ? 'done' : ''} ${known(node.id) === slot ? 'known' : ''}" style="--era:${era(epoch)};--ink:${ink(epoch)}"
            title=${`${look.epoch ? `${say(`epoch.${look.epoch}`)} ${short(epoch)}` : ''}`}>${value ? plainValue(value) : '·'}</span></td>`
        })}</tr>`)}</tbody></table></div>`}
  <//>`
}

export function NodeState({ state, moment, chosen, look, onChoose }) {
  const [more, unfold] = useState(false)
  const node = state.nodes[chosen]
  if (!node) return null
  const names = Object.keys(node.attributes).filter(name => name !== 'id' && name !== look.log && name !== 'options')
  const fresh = node.when === moment ? new Set(node.changed) : new Set()
  const small = name => short(node.attributes[name], 60).length < 34
  const shown = more ? names : names.filter(name => look.fields.includes(name) || (fresh.has(name) && small(name)) || (!look.fields.length && small(name))).slice(0, 12)
  shown.sort((a, b) => (look.fields.includes(b) - look.fields.includes(a)))
  const choices = html`<span class="tabs" role="tablist">${Object.values(state.nodes).map(({ id }) => html`
    <button role="tab" aria-selected=${id === chosen} onClick=${() => onChoose(id)}>n${id}</button>`)}</span>`
  return html`<${Card} name="state" title=${say('state', { who: `n${chosen}` })} aside=${choices}>
    ${!node.up && html`<p class="quiet">n${chosen} ${say(node.absent ? 'absent' : 'down')}</p>`}
    <dl>${shown.map(name => html`<div class=${fresh.has(name) ? 'fresh' : ''}><dt>${named('field', name)}</dt><dd>
      ${fresh.has(name) && node.before?.[name] !== undefined && html`<del>${short(node.before[name], 60)}</del> `}
      <span title=${short(node.attributes[name], 2000)}>${short(node.attributes[name], more ? 300 : 90)}</span></dd></div>`)}</dl>
    <button class="text" onClick=${() => unfold(!more)} aria-expanded=${more}>${more ? '–' : '+'} ${say('more')}</button>
  <//>`
}

// The selected node's values of the variables of the TLA+ specification that its protocol refines.
export function SpecificationState({ specification, chosen, stale }) {
  if (!specification) return null
  const values = Object.entries(specification.nodes[chosen] ?? {})
  return html`<${Card} name="specified" title=${say('specified', { who: `n${chosen}`, module: specification.name })} aside=${html`<small>${say('specified.hint')}</small>`}>
    <dl class=${stale ? 'stale' : ''}>${values.map(([name, value]) => html`<div><dt>${name}</dt><dd title=${value.slice(0, 2000)}>${value.length > 300 ? `… ${value.slice(-300)}` : value}</dd></div>`)}</dl>
  <//>`
}

export function Next({ choices, stale, live, onAct }) {
  const text = choice => say(`next.${choice.kind}`, { who: `n${choice.node}`, peer: `n${choice.peer}`, what: choice.kind === 'fire' ? named('timer', choice.what) : client(choice.what) })
  const act = choice => (choice.kind === 'deliver' && choice.message !== undefined && choice.message !== null ? `deliver ${choice.message}` : choice.kind === 'fire' ? `fire ${choice.node} ${choice.what}` : '')
  return html`<${Card} name="next" title=${say('next')}>
    ${!live ? html`<p class="quiet">${say('next.recorded')}</p>`
      : choices?.length === 0 ? html`<p class="quiet">${say('next.none')}</p>`
      : html`<ol class=${stale ? 'stale' : ''}>${(choices ?? []).slice(0, 9).map((choice, n) => html`<li><button disabled=${stale || (!act(choice) && n > 0)} onClick=${() => onAct(n === 0 && !act(choice) ? '' : act(choice))}>
        <span class="kind">${icon(choice.kind === 'fire' ? 'clock' : choice.kind === 'deliver' ? 'deliver' : 'resume')}</span>${text(choice)}</button></li>`)}</ol>`}
  <//>`
}

export function Invariants({ protocol, violation, moment, onSeek }) {
  const name = violation?.text.split(':')[0]
  const list = [...protocol.promises]
  if (violation && !list.some(promise => promise.name === name)) list.unshift({ name, text: violation.text })
  return html`<${Card} name="promises" title=${say('promises')} aside=${html`<small class=${violation ? 'bad' : 'good'}>${violation ? say('promises.broken') : say('promises.hold')}</small>`}>
    ${violation && html`<p class="bad">${violated(violation.text)} ${violation.moment !== moment && html`<button class="text" onClick=${() => onSeek(violation.moment)}>${say('to.the.moment')}</button>`}</p>`}
    <ul>${list.map(promise => html`<li class=${promise.name === name ? 'bad' : ''} title=${promise.text}>${icon(promise.name === name ? 'warn' : 'ok')}<span>${named('promise', promise.name)}</span></li>`)}</ul>
  <//>`
}

export function Clients({ state, verdict }) {
  const ops = state.ops.slice(-8)
  const badge = verdict && state.ops.length > 0 && html`<small class=${verdict.ok === false ? 'bad' : 'good'} title=${verdict.text}>${verdict.ok === false ? say('not.linearizable') : verdict.ok ? say('linearizable') : say('unknown')}</small>`
  const value = text => String(text ?? '').replace(/^.*=/, '')
  return html`<${Card} name="clients" title=${say('clients')} aside=${badge}>
    ${ops.length === 0 ? html`<p class="quiet">${say('clients.none')}</p>` : html`<ul>${ops.map(op => html`<li class=${op.ended ?? 'open'}>
      <b>${say(op.f)} ${op.key}${op.value === undefined || op.value === null ? '' : ` = ${value(op.value)}`}</b>
      <span>${op.ended === 'ok' ? (op.f === 'read' ? `→ ${value(op.result) || '–'}` : '✓') : op.ended === 'info' ? say('unknown') : op.ended === 'fail' ? say('failed') : say('waiting')}</span>
      ${op.until !== undefined && html`<small>${Math.round((op.until - op.began) / 1000)} ms</small>`}</li>`)}</ul>`}
  <//>`
}

export function Message({ trace, send, moment, live, onAct, onClose }) {
  const arrows = trace.bySend.get(send)
  if (!arrows) return null
  const arrow = arrows[0]
  const { type, ...fields } = trace.body(arrow)
  const here = live && arrow.begins <= moment && (arrow.ends === undefined || arrow.ends > moment)
  return html`<aside class="message" role="dialog" aria-label=${say('message')}>
    <header><h2>${type}</h2><span>n${arrow.from} → n${arrow.to}</span><button class="plain" onClick=${onClose} aria-label=${say('close')}>${icon('close')}</button></header>
    <dl>${Object.entries(fields).map(([name, value]) => html`<div><dt>${name.replaceAll('_', ' ')}</dt><dd>${short(value, 160)}</dd></div>`)}</dl>
    ${arrow.lost && arrow.ends <= moment && html`<p class="bad">${say('message.lost')}</p>`}
    ${here && html`<div class="acts">${[['deliver', ''], ['drop', ''], ['repeat', ''], ['delay', ' 200']].map(([verb, more]) => html`
      <button onClick=${() => onAct(`${verb} ${send}${more}`)}>${icon(verb)}${say(`do.${verb}`)}</button>`)}</div>`}
  </aside>`
}
