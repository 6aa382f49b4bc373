// Menus and dialogs.  They take the keyboard focus while open, and restore it when they close.
import { html, useEffect, useLayoutEffect, useRef } from 'preact'
import { icon } from 'icons'
import { say } from 'i18n'

/** Position `box` level with the element that `selector` matches, and beside all that `clear` matches.  On a phone, the style sheet does it. */
function place(box, selector, clear) {
  const of = document.querySelector(selector)?.querySelector('.body, line.reach')?.getBoundingClientRect()
  if (!of || !box.offsetParent) return
  const others = clear ? [...document.querySelectorAll(clear)].map(element => element.getBoundingClientRect()) : [of]
  const { width, height } = box.getBoundingClientRect(), within = box.offsetParent.getBoundingClientRect()
  const right = Math.max(...others.map(other => other.right)) + 18, left = Math.min(...others.map(other => other.left)) - 18 - width
  const x = right + width < innerWidth - 6 ? right : left > 6 ? left : Math.max(6, (innerWidth - width) / 2)
  const beside = x === right || x === left
  const y = beside ? (of.top + of.bottom - height) / 2 : of.bottom + 8
  Object.assign(box.style, { left: `${x - within.left}px`, top: `${Math.max(6, Math.min(y, innerHeight - height - 6)) - within.top}px`, transform: 'none' })
}

/** A menu with the title `name`, next to the element that the selector `beside` matches. */
export function Menu({ name, aside, beside, clear, onClose, children }) {
  const box = useRef()
  useLayoutEffect(() => place(box.current, beside, clear), [name])
  useEffect(() => {
    const before = document.activeElement
    box.current.querySelector('button')?.focus({ preventScroll: true })
    return () => before?.focus?.({ preventScroll: true })
  }, [name])
  const walk = event => {
    const by = { ArrowDown: 1, ArrowUp: -1, Tab: event.shiftKey ? -1 : 1 }[event.key]
    if (!by) return
    event.preventDefault()
    event.stopPropagation()
    const buttons = [...box.current.querySelectorAll('button')], at = buttons.indexOf(document.activeElement)
    buttons[(at + by + buttons.length) % buttons.length].focus()
  }
  return html`<div class="veil" onClick=${onClose}></div><div class="menu" role="menu" aria-label=${name} ref=${box} onKeyDown=${walk}>
    <h2>${name}${aside && html`<small>${aside}</small>`}</h2>${children}</div>`
}

/** A modal dialog. */
export function Dialog({ name, onClose, children }) {
  const box = useRef()
  useEffect(() => {
    const shown = box.current
    shown.showModal()
    return () => shown.close() // closing restores the focus
  }, [])
  const cancel = event => { event.preventDefault(); onClose() }
  const beside = event => { if (event.target === box.current) onClose() }
  return html`<dialog class="dialog ${name}" aria-label=${say(name)} ref=${box} onCancel=${cancel} onClick=${beside}><div>
    <header><h2>${say(name)}</h2><button class="plain" onClick=${onClose} aria-label=${say('close')}>${icon('close')}</button></header>${children}</div></dialog>`
}
