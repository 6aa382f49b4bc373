// Okabe and Ito's palette, which colour-blind people can distinguish.

export const eras = ['#0072B2', '#E69F00', '#009E73', '#CC79A7', '#56B4E9']
export const wrong = '#D55E00'

/** An epoch as an integer; ballots of the same round differ by their proposer. */
const count = epoch => (typeof epoch === 'object' && epoch ? (epoch.proposer ? 3 * (epoch.round - 1) + epoch.proposer : epoch.round) : Number(epoch) || 0)

/** The colour of a term, view or ballot, which may be {round, proposer}; grey before the first. */
export const era = epoch => (count(epoch) > 0 ? eras[(count(epoch) - 1) % eras.length] : '#8a94a3')
/** The text colour that is readable on an epoch's colour. */
export const ink = epoch => (era(epoch) === eras[0] ? '#ffffff' : '#14202e')

export const style = name => getComputedStyle(document.documentElement).getPropertyValue(name).trim()
