// Progressive enhancements. Only the page that opens a portal's link needs JavaScript.
'use strict'

// Ages follow the server's clock, so that a wrong browser clock cannot make old data look fresh.
const clockOffset = Date.parse(document.body.dataset.now) - Date.now()
const outsideUTC = new Date().getTimezoneOffset() !== 0
const local = new Intl.DateTimeFormat(undefined, { dateStyle: 'medium', timeStyle: 'long' })

// ago matches the function of the same name in format.go.
function ago(time) {
	const elapsed = (Date.now() + clockOffset - time) / 1000
	const s = Math.abs(elapsed)
	if (s < 1) return 'just now'
	const [size, unit] = s < 120 ? [1, 's'] : s < 7200 ? [60, 'min'] : s < 172800 ? [3600, 'h'] : [86400, 'days']
	const span = Math.floor(s / size) + ' ' + unit
	return elapsed < 0 ? 'in ' + span : span + ' ago'
}

// Keep relative times current, and show absolute times in the user's time zone.
function showTimes() {
	for (const element of document.querySelectorAll('time')) {
		const time = new Date(element.dateTime)
		const text = element.classList.contains('ago') ? ago(time) : outsideUTC ? local.format(time) : element.textContent
		if (text !== element.textContent) element.textContent = text
	}
}

// Prevent a double click from submitting twice.
let sent = -Infinity
document.addEventListener('submit', event => {
	if (event.timeStamp - sent < 1000) event.preventDefault()
	else sent = event.timeStamp
})

// A form's response can show a search, personal data or a secret. After signing out, Back must lead to the sign-in form instead.
if ('posted' in document.body.dataset) {
	const overview = document.querySelector('header nav a')
	document.querySelector('.who form')?.addEventListener('submit', () => history.replaceState(null, '', overview.href))

	// A page from the back/forward cache has not asked the server whether its session still exists. A reload submits the form
	// again, which is safe only for a search.
	addEventListener('pageshow', event => {
		if (!event.persisted) return
		const isSearch = document.querySelector('main input[name=q]') !== null
		document.body.replaceChildren()
		if (isSearch) location.reload()
		else location.replace(location.pathname + location.search)
	})
}

// Refresh data-live sections every ten seconds while the tab is visible. Skip a section that has the focus, a
// selection or an open form, and a table that the user is pointing at.
const every = 10000
const parts = () => [...document.querySelectorAll('[data-live][id]')]
const toggle = document.getElementById('refreshing')
const stale = document.getElementById('stale')
let on = true
let inFlight = null

function busy(part) {
	const selection = document.getSelection()
	return part.contains(document.activeElement) || part.querySelector('details[open], table a:hover') !== null ||
		(selection !== null && !selection.isCollapsed && selection.containsNode(part, true))
}

const parse = async response => new DOMParser().parseFromString(await response.text(), 'text/html')

async function refresh() {
	if (!on || document.hidden || inFlight) return
	inFlight = AbortSignal.timeout(every)
	try {
		const fresh = await parse(await fetch(location.href, { signal: inFlight, headers: { Accept: 'text/html' } }))
		stale.hidden = parts().some(part => fresh.getElementById(part.id)) // error and sign-in pages have none
		for (const part of parts()) {
			const next = fresh.getElementById(part.id)
			if (busy(part)) part.classList.toggle('skipped', part.querySelector('.ask[open]') === null)
			else if (next) part.replaceWith(document.adoptNode(next))
		}
	} catch {
		stale.hidden = false
	} finally {
		inFlight = null
		showTimes()
	}
}

// Follow a list's empty pages until one has matches or the history ends. The result is not live, because each refresh
// would repeat the scan.
async function continueScan() {
	for (let control; (control = document.querySelector('[data-continue]'));) {
		const part = control.closest('section')
		const label = control.textContent
		const url = new URL(control.href ?? control.form.action)
		const params = control.form ? new URLSearchParams(new FormData(control.form)) : url.searchParams
		if ('first' in part.dataset) params.set('first', '1')
		control.textContent = 'Searching …'
		try {
			const fresh = await parse(await fetch(url, { signal: AbortSignal.timeout(every), ...(control.form && { method: 'POST', body: params }) }))
			part.replaceWith(document.adoptNode(fresh.getElementById(part.id)))
			showTimes()
		} catch {
			control.textContent = label // a click shows the error
			return
		}
	}
}

// A delivery that is being sent usually ends within seconds.
async function watchDelivery() {
	for (let i = 0; i < 20 && document.querySelector('[data-sending]'); i++) {
		await new Promise(resolve => setTimeout(resolve, 250 * (i + 1)))
		await refresh()
	}
}

function startRefreshing() {
	if (parts().length === 0 || 'posted' in document.body.dataset) return
	toggle.parentElement.hidden = false
	setInterval(refresh, every)
	watchDelivery()
	document.addEventListener('visibilitychange', refresh)
	toggle.addEventListener('click', () => {
		on = !on
		toggle.setAttribute('aria-pressed', String(on))
		toggle.nextElementSibling.textContent = on ? 'is on.' : 'is off.'
		refresh()
	})
}

// Narrow a long list of topics. Hidden boxes stay ticked, and are submitted.
for (const search of document.querySelectorAll('.topics input[type=search]')) {
	search.hidden = false
	search.addEventListener('keydown', event => { if (event.key === 'Enter') event.preventDefault() })
	search.addEventListener('input', () => {
		const wanted = search.value.trim().toLowerCase()
		for (const label of search.nextElementSibling.children) label.hidden = !label.textContent.toLowerCase().includes(wanted)
	})
}

// A portal's link has its token in the fragment, which no server or Referer sees. It must not stay in the history either.
const link = document.getElementById('link')
if (link && location.hash) {
	link.elements.token.value = location.hash.slice(1)
	history.replaceState(null, '', location.pathname)
	link.submit()
} else if (link) {
	location.replace('./')
}

showTimes()
setInterval(showTimes, 5000)
continueScan().then(startRefreshing)
