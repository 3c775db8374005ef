// Progressive enhancements. Every page also works without JavaScript.
'use strict'

// Pages show UTC. Add the local time for users in other time zones.
const local = new Intl.DateTimeFormat(undefined, { dateStyle: 'medium', timeStyle: 'medium' })
const outsideUTC = new Date().getTimezoneOffset() !== 0

function addLocalTimes(within) {
	if (!outsideUTC) return
	for (const time of within.querySelectorAll('time[datetime]:not([data-local])')) {
		time.dataset.local = ''
		const own = document.createElement('span')
		own.textContent = local.format(new Date(time.dateTime)) + ' '
		time.before(own)
		time.textContent = '(' + time.textContent + ')'
	}
}

// Prevent a double click from submitting twice.
let sent = -Infinity
document.addEventListener('submit', event => {
	if (event.timeStamp - sent < 1000) event.preventDefault()
	else sent = event.timeStamp
})

// Refresh data-live sections every ten seconds while the tab is visible. Skip a section that has the focus, a
// selection or an open form.
const every = 10000
const parts = () => [...document.querySelectorAll('[data-live][id]')]
const freshness = document.getElementById('freshness')
const toggle = document.getElementById('refreshing')
let on = true
let seen = Date.now()
let inFlight = null

function busy(part) {
	const selection = document.getSelection()
	return part.contains(document.activeElement) || part.querySelector('details[open]') !== null ||
		(selection !== null && !selection.isCollapsed && selection.containsNode(part, true))
}

async function refresh() {
	if (!on || document.hidden || inFlight) return
	inFlight = new AbortController()
	const limit = setTimeout(() => inFlight.abort(), every)
	try {
		const response = await fetch(location.href, { signal: inFlight.signal, headers: { Accept: 'text/html' } })
		if (!response.ok || response.redirected) return
		const fresh = new DOMParser().parseFromString(await response.text(), 'text/html')
		for (const part of parts()) {
			const next = fresh.getElementById(part.id)
			if (next && !busy(part)) {
				addLocalTimes(next)
				part.replaceWith(document.adoptNode(next))
			}
		}
		seen = Date.now()
	} catch {
		// showAge reports that the data is stale.
	} finally {
		clearTimeout(limit)
		inFlight = null
		showAge()
	}
}

function showAge() {
	const age = Math.round((Date.now() - seen) / 1000)
	freshness.querySelector('span').textContent = !on ? 'is off. The data is ' + age + ' seconds old.' :
		age < 2 * every / 1000 ? 'is on, every 10 seconds.' : 'is on, but the page has not updated for ' + age + ' seconds.'
}

addLocalTimes(document)
if (parts().length > 0) {
	freshness.hidden = false
	showAge()
	setInterval(refresh, every)
	setInterval(showAge, 5000)
	document.addEventListener('visibilitychange', refresh)
	toggle.addEventListener('click', () => {
		on = !on
		toggle.setAttribute('aria-pressed', String(on))
		refresh()
		showAge()
	})
}
