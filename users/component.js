// <notifyq-inbox>: a bell with a user's inbox and preferences.

const PAGE_ITEMS = 20, MAX_PAGE_ITEMS = 100;
const REQUEST_MS = 35_000; // the server allows 30 s for marking all items
const STREAM_SILENCE_MS = 50_000; // the server writes every 20 s
const HEARTBEAT_MS = 1000, TAKEOVER_MS = 3000;
const TYPING_MS = 2000;

const sheet = new CSSStyleSheet(); // a Content-Security-Policy would block a style element
sheet.replaceSync(`/* component.css */`);

const ICONS = {
	bell: 'M6 10a6 6 0 0 1 12 0v4l2 3.5H4L6 14zM10 21h4',
	read: 'm5 13 4 4L19 7',
	readAll: 'm2 13 4 4L16 7m-4 10L22 7',
	unread: 'M3 6h18v13H3zm0 1 9 7 9-7',
	archive: 'M3 5h18v4H3zm2 4v11h14V9m-9 4h4',
	restore: 'M9 5 4 10l5 5m-5-5h11a5 5 0 0 1 0 10h-2',
	preferences: 'M4 7h10m0-3v6m4-3h2M4 17h2m4-3v6m0-3h10',
	back: 'm14 6-6 6 6 6',
};

const backoff = failures => Math.min(1000 * 2 ** failures, 20_000) * (0.5 + Math.random());
const warn = error => error.name === 'AbortError' || console.warn('notifyq-inbox:', error.message);

// A token starts with a random reference to its user.
const userOf = token => token?.slice(0, 22);

async function fetchToken(url) {
	const response = await fetch(url, {method: 'POST', signal: AbortSignal.timeout(REQUEST_MS)});
	if ([401, 403].includes(response.status)) return null;
	if (!response.ok) throw new Error(`token-url returned status ${response.status}`);
	const text = (await response.text()).trim();
	return text.startsWith('{') ? JSON.parse(text).token : text;
}

// Session makes one user's requests. They fail once it has ended, so they never affect the next user.
class Session extends AbortController {
	constructor(token, renew, restart) {
		super();
		Object.assign(this, {token, renew, restart, user: userOf(token)});
	}

	async fetch(path, options, renewed) {
		const response = await fetch(new URL(path, import.meta.url), {
			headers: {Authorization: `Bearer ${this.token}`, 'Content-Type': 'application/json'},
			cache: 'no-store', ...options,
		});
		if (response.ok) return response;
		this.signal.throwIfAborted();
		const error = new Error(`the server returned status ${response.status}`);
		if (response.status !== 401) throw error;
		this.renewing = true;
		await (renewed ? this.restart(error) : this.renew());
		this.renewing = false;
		this.signal.throwIfAborted();
		return this.fetch(path, options, true);
	}

	// A change is completed even if a link leaves the page or removes the element.
	async call(path, method, body) {
		this.signal.throwIfAborted();
		const options = {method, body: JSON.stringify(body), keepalive: !!body, signal: AbortSignal.timeout(REQUEST_MS)};
		const result = await (await this.fetch(path, options)).json();
		this.signal.throwIfAborted();
		return result;
	}
}

// Feed shares one stream among a user's tabs, because browsers allow only six HTTP/1.1 connections to a host.
// One visible tab leads, and another takes over when its heartbeats stop. Web Locks would need a secure
// context, and a hung tab would keep its lock.
class Feed {
	#session; #onCounts; #channel; #timer; #counts;
	#term; // an AbortController while this tab leads
	#rank = 0; // of the latest leader

	constructor(session, onCounts) {
		this.#session = session;
		this.#onCounts = onCounts;
		const {signal} = session;
		for (const type of ['visibilitychange', 'pageshow', 'resume', 'online']) {
			addEventListener(type, () => this.#join(), {signal, capture: true});
		}
		for (const type of ['pagehide', 'freeze']) addEventListener(type, () => this.#leave(), {signal, capture: true});
		signal.addEventListener('abort', () => this.#leave());
		this.#join();
	}

	#join() {
		this.#leave();
		this.#channel = new BroadcastChannel(`notifyq ${this.#session.user}`);
		this.#channel.onmessage = event => this.#receive(event.data);
		this.#channel.postMessage({joined: true});
		this.#follow(100);
	}

	#leave() {
		if (this.#term) this.#channel.postMessage({resigned: true});
		this.#stop();
		this.#channel?.close();
	}

	#stop() {
		clearTimeout(this.#timer);
		this.#term?.abort();
		this.#term = null;
	}

	#receive({joined, resigned, rank, counts}) {
		if (this.#term && (joined || rank < this.#rank)) { // a leader that was hung may have sent old counts
			this.#channel.postMessage({rank: this.#rank, counts: this.#counts});
			return;
		}
		if (counts) this.#onCounts(this.#counts = counts);
		if (resigned && !this.#term) this.#follow(0);
		if (rank) {
			this.#rank = rank;
			this.#follow(TAKEOVER_MS);
		}
	}

	#follow(patience) {
		this.#stop();
		if (!document.hidden) this.#timer = setTimeout(() => this.#lead(), patience + Math.random() * 300);
	}

	async #lead() {
		const {signal} = this.#term = new AbortController();
		this.#rank += Math.random(); // of two leaders, the lower one yields
		const beat = () => this.#session.renewing || this.#channel.postMessage({rank: this.#rank}); // a token source may hang
		beat();
		this.#timer = setInterval(beat, HEARTBEAT_MS);
		for (let failures = 0; !signal.aborted; failures++) {
			try {
				await this.#read(signal, counts => {
					failures = 0;
					this.#channel.postMessage({rank: this.#rank, counts});
					this.#onCounts(this.#counts = counts);
				});
			} catch (error) {
				warn(error);
			}
			await new Promise(resolve => setTimeout(resolve, backoff(failures)));
		}
	}

	// EventSource cannot send a bearer token.
	async #read(signal, onEvent) {
		const silence = new AbortController();
		const watched = promise => {
			const timer = setTimeout(() => silence.abort(), STREAM_SILENCE_MS);
			return promise.finally(() => clearTimeout(timer));
		};
		const response = await watched(this.#session.fetch('stream', {signal: AbortSignal.any([signal, silence.signal])}));
		const reader = response.body.pipeThrough(new TextDecoderStream()).getReader();
		for (let rest = '', chunk; !(chunk = await watched(reader.read())).done && !signal.aborted;) {
			const lines = (rest + chunk.value).split('\n');
			rest = lines.pop();
			for (const line of lines) if (line.startsWith('data: ')) onEvent(JSON.parse(line.slice(6)));
		}
	}
}

// Strings become text nodes. Nothing in this module parses HTML.
function element(tag, properties, ...children) {
	const node = Object.assign(document.createElement(tag), properties);
	node.append(...children.filter(Boolean));
	return node;
}

function icon(name) {
	const [svg, path] = ['svg', 'path'].map(tag => document.createElementNS('http://www.w3.org/2000/svg', tag));
	svg.setAttribute('viewBox', '0 0 24 24');
	path.setAttribute('d', ICONS[name]);
	svg.ariaHidden = true;
	svg.append(path);
	return svg;
}

// reconcile keeps the nodes of entries that remain, and with them the focus and a screen reader's position.
function reconcile(parent, entries, keyOf, create) {
	const keys = new Set(entries.map(keyOf)), kept = new Map();
	for (const node of [...parent.children]) keys.has(node.key) ? kept.set(node.key, node) : node.remove();
	entries.forEach((entry, i) => {
		const node = kept.get(keyOf(entry)) ?? Object.assign(create(entry), {key: keyOf(entry)});
		if (parent.children[i] !== node) parent.insertBefore(node, parent.children[i]);
		node.update(entry);
	});
}

function isWebURL(url) {
	return typeof url === 'string' && url !== '' && /^https?:$/.test(element('a', {href: url}).protocol);
}

function age(date, lang) {
	const minutes = (Date.now() - date) / 60_000;
	if (minutes > 7 * 1440) return date.toLocaleDateString(lang, {dateStyle: 'medium'});
	const [unit, size] = [['day', 1440], ['hour', 60], ['minute', 1]].find(([, size]) => minutes >= size) ?? [];
	const format = new Intl.RelativeTimeFormat(lang, {numeric: unit ? 'always' : 'auto'});
	return unit ? format.format(-Math.floor(minutes / size), unit) : format.format(0, 'second');
}

// View draws one session. A change of user replaces it, so nothing of the previous user remains.
class View {
	tab = 'all'; // or unread, archived or preferences
	page = null; // all loaded items, with the first page's upTo and the last page's nextCursor
	queue = Promise.resolve();
	unsaved = false; // a change failed, so the error stays until the next change or Reload

	constructor(root, session, path, {words, lang, dir}) {
		Object.assign(this, {root, session, path, words, lang});
		this.badge = element('span', {part: 'badge', hidden: true});
		this.status = element('span', {className: 'spoken', role: 'status', lang});
		this.panel = element('div', {
			part: 'panel', popover: 'auto', role: 'dialog', ariaLabel: words.title, tabIndex: -1, autofocus: true, lang,
		}, this.header(), this.tabBar(), this.errorBar(), this.content());
		if (dir === 'rtl') this.panel.dir = dir;
		this.bell = element('button', {part: 'bell', ariaLabel: words.title, ariaHasPopup: 'dialog', lang},
			element('slot', {name: 'icon'}, icon('bell')), this.badge);
		root.replaceChildren(this.bell, this.panel, this.status);
		this.bell.popoverTargetElement = this.panel;
		this.panel.onbeforetoggle = event => {
			if (event.newState === 'open') {
				this.select('all');
				requestAnimationFrame(() => this.place());
			} else if (root.activeElement) {
				this.bell.focus({preventScroll: true}); // browsers do not restore the focus inside a shadow root
			}
		};
		for (const type of ['resize', 'scroll']) addEventListener(type, () => this.place(), {signal: session.signal, capture: true});
		new Feed(session, counts => {
			this.showCounts(this.streamed = counts);
			if (this.open && !document.hidden && this.tab !== 'preferences') this.load();
		});
	}

	get open() {
		return this.panel.matches(':popover-open');
	}

	action(name, onclick) {
		return this.label(element('button', {part: 'action', onclick}), name);
	}

	label(button, name) {
		if (button.name !== name) button.replaceChildren(icon(name));
		button.title = button.ariaLabel = this.words[name.toLowerCase()];
		return Object.assign(button, {name});
	}

	header() {
		this.heading = element('h2', {part: 'heading'});
		this.back = this.action('back', () => this.select('all', this.settings));
		this.settings = this.action('preferences', () => this.select('preferences', this.back));
		this.readAll = this.action('readAll', () => this.page?.upTo && this.mark('read', {upTo: this.page.upTo}));
		return element('div', {part: 'header'}, this.back, this.heading, this.readAll, this.settings);
	}

	tabBar() {
		const tab = name => element('button', {part: 'tab', name: `tab-${name}`, onclick: () => this.select(name)}, this.words[`tab.${name}`]);
		return this.tabs = element('div', {part: 'tabs'}, ...['all', 'unread', 'archived'].map(tab));
	}

	errorBar() {
		const onclick = () => {
			this.clearError();
			this.select(this.tab, this.panel);
		};
		const retry = element('button', {onclick}, this.words.reload);
		return this.error = element('div', {part: 'error', role: 'alert', hidden: true}, this.words.error, retry);
	}

	content() {
		this.list = element('ul', {part: 'list'});
		this.empty = element('p', {part: 'empty'}, icon('bell'), this.words.empty);
		this.more = element('button', {part: 'more', onclick: () => this.load(true)}, this.words.more);
		return element('div', {className: 'content'}, this.list, this.empty, this.more);
	}

	// The panel opens towards the middle of the window, and stays inside it.
	place() {
		if (!this.open) return;
		const gap = 8, bell = this.bell.getBoundingClientRect(), {width} = this.panel.getBoundingClientRect();
		const px = length => `${length / (this.panel.currentCSSZoom ?? 1)}px`;
		const {clientWidth} = document.documentElement, above = bell.top > innerHeight / 2;
		const left = bell.left > clientWidth / 2 ? bell.right - width : bell.left;
		const offset = Math.max(above ? innerHeight - bell.top : bell.bottom, 0) + gap;
		Object.assign(this.panel.style, {
			left: px(Math.max(gap, Math.min(left, clientWidth - width - gap))),
			top: above ? 'auto' : px(offset),
			bottom: above ? px(offset) : 'auto',
			maxHeight: px(innerHeight - offset - gap),
		});
	}

	showCounts({unread}) {
		const count = unread > 99 ? '99+' : unread;
		Object.assign(this.badge, {textContent: count, hidden: !unread});
		this.bell.ariaLabel = unread ? this.words.count.replace('{count}', count) : this.words.title;
		if (unread !== this.unread) this.status.textContent = unread > this.unread ? this.bell.ariaLabel : '';
		this.unread = unread;
	}

	select(tab, focus) {
		const preferences = tab === 'preferences';
		Object.assign(this, {tab, page: null});
		this.heading.textContent = preferences ? this.words.preferences : this.words.title;
		this.back.hidden = !preferences;
		this.tabs.hidden = this.settings.hidden = preferences;
		this.readAll.hidden = preferences || tab === 'archived';
		this.error.hidden = !this.unsaved;
		this.empty.hidden = this.more.hidden = this.list.ariaBusy = true;
		for (const button of this.tabs.children) button.ariaPressed = button.name === `tab-${tab}`;
		this.list.replaceChildren();
		focus?.focus();
		this.load();
	}

	// Requests run in order, so that an old response never replaces a newer one.
	enqueue(task) {
		this.queue = this.queue.then(task).catch(error => this.fail(error));
	}

	clearError() {
		this.unsaved = false;
		this.error.hidden = true;
	}

	fail(error, unsaved) {
		this.unsaved ||= unsaved;
		warn(error);
		this.error.hidden = this.list.ariaBusy = false;
	}

	// A reload waits for the requests before it, and is dropped if a later one is already waiting.
	load(more) {
		const task = () => {
			if (this.tab === 'preferences') return task === this.reload && this.loadPreferences(task);
			return (more ? this.page?.nextCursor : task === this.reload) && this.loadItems(more);
		};
		if (!more) this.reload = task;
		this.enqueue(task);
	}

	// Without more, it reloads as many pages as are shown.
	async loadItems(more) {
		const {tab, streamed} = this, shown = this.page?.items.length ?? 0;
		const wanted = more ? shown + PAGE_ITEMS : Math.ceil((shown || 1) / PAGE_ITEMS) * PAGE_ITEMS;
		let page = more ? this.page : {items: []};
		do {
			const query = new URLSearchParams({limit: Math.min(wanted - page.items.length, MAX_PAGE_ITEMS), cursor: page.nextCursor ?? ''});
			if (tab !== 'all') query.set(tab, true);
			const next = await this.session.call(`inbox?${query}`);
			page = {upTo: page.upTo, ...next, items: [...page.items, ...next.items]};
		} while (page.nextCursor && page.items.length < wanted);
		if (streamed === this.streamed) this.showCounts(page); // or else the stream may be newer
		if (tab !== this.tab) return;
		this.showItems(page, more ? shown : -1);
		if (page.unseen && page.upTo && this.open) await this.session.call('inbox/mark', 'POST', {state: 'seen', upTo: page.upTo});
	}

	showItems(page, firstAdded) {
		const focused = this.root.activeElement, rows = this.list.children;
		const index = focused === this.more ? firstAdded : [...rows].findIndex(row => row.contains(focused));
		if (!this.page) this.error.hidden = !this.unsaved; // an earlier attempt may have failed
		this.page = page;
		reconcile(this.list, page.items, item => item.id, item => this.row(item));
		this.list.ariaBusy = false;
		this.empty.hidden = rows.length > 0;
		this.more.hidden = !page.nextCursor;
		if (index >= 0 && !this.list.contains(focused)) {
			(rows[Math.min(index, rows.length - 1)]?.querySelector('[part=link]') ?? this.panel).focus();
		}
	}

	row(item) {
		const date = new Date(item.createdAt), mark = state => this.mark(state, {ids: [item.id]});
		const time = element('time', {part: 'time', dateTime: item.createdAt});
		const dot = element('span', {part: 'dot', role: 'img', ariaLabel: this.words['tab.unread']});
		const text = part => item[part] && element('span', {part}, element('bdi', {}, item[part]));
		const link = element(isWebURL(item.url) ? 'a' : 'button', {part: 'link', id: item.id, href: item.url},
			dot, text('title'), text('body'), time);
		link.onclick = link.onauxclick = event => {
			if (event.button > 1) return;
			if (!item.read) mark('read');
			if (event.button || event.ctrlKey || event.metaKey || event.shiftKey || event.altKey) return;
			const click = new CustomEvent('notifyq-click', {detail: {item}, bubbles: true, composed: true, cancelable: true});
			if (!this.root.host.dispatchEvent(click)) event.preventDefault();
			if (this.open && (link.matches('a') || event.defaultPrevented)) this.panel.hidePopover();
		};
		const actions = [this.action('read', () => mark(item.read ? 'unread' : 'read'))];
		if (!item.archived) actions.push(this.action('archive', () => mark('archived')));
		for (const action of actions) action.setAttribute('aria-describedby', item.id);
		const avatar = isWebURL(item.data?.avatar) &&
			element('img', {part: 'avatar', alt: '', referrerPolicy: 'no-referrer', src: item.data.avatar, onerror: () => avatar.remove()});
		const row = element('li', {}, avatar, link, element('div', {className: 'actions'}, ...actions));
		row.update = latest => {
			item = latest;
			row.part = item.read ? 'item' : 'item unread';
			dot.hidden = item.read;
			time.textContent = age(date, this.lang);
			this.label(actions[0], item.archived ? 'restore' : item.read ? 'unread' : 'read');
		};
		return row;
	}

	// It bypasses the queue, because a link may be about to leave the page.
	mark(state, selection) {
		this.clearError();
		this.session.call('inbox/mark', 'POST', {state, ...selection}).then(() => this.load(), error => this.fail(error, true));
	}

	async loadPreferences(task) {
		const {groups = [], timing} = await this.session.call(`${this.path}&preferences=true`);
		if (task !== this.reload) return; // the user has made another change
		reconcile(this.list, timing ? [...groups, timing] : groups, entry => entry.boxes?.[0].value ?? entry.title,
			entry => entry.boxes ? this.group(entry) : this.timing(entry));
		this.list.ariaBusy = false;
		this.empty.hidden = groups.length > 0;
	}

	group({title, text}) {
		const boxes = element('div', {role: 'group', ariaLabel: title});
		const update = group => reconcile(boxes, group.boxes, box => box.value, box => this.preference(box));
		return element('li', {part: 'category', update}, element('h3', {}, title), text && element('small', {}, text), boxes);
	}

	// undo runs if the change fails, because the reload that follows may fail too.
	save(path, change, undo) {
		this.clearError();
		this.enqueue(() => this.session.call(path, 'PATCH', change).catch(error => {
			undo();
			this.fail(error, true);
		}));
		this.load();
	}

	preference({value, label, frequency}) {
		const [category, channel] = value.split(' '), note = element('small');
		const input = element('input', {part: 'switch', type: 'checkbox', role: 'switch', value});
		input.onchange = () => {
			const enabled = input.checked;
			this.save('preferences', {preferences: [{category, channel, enabled}]}, () => input.checked = !enabled);
		};
		const often = frequency && this.frequency(category, channel, frequency);
		const update = box => {
			Object.assign(input, {checked: box.on, disabled: box.fixed});
			Object.assign(note, {textContent: box.note, className: box.blocked ? 'blocked' : ''});
			often?.update(box);
		};
		return element('div', {update}, element('label', {}, element('span', {}, label, note), input), often);
	}

	frequency(category, channel, {label, options}) {
		let stored;
		const select = element('select', {part: 'field', ariaLabel: label}, ...options.map(option => element('option', {value: option.value}, option.label)));
		select.onchange = () => this.save('timing', {frequencies: [{category, channel, frequency: select.value}]}, () => select.value = stored);
		select.update = box => Object.assign(select, {value: stored = box.frequency?.value, hidden: !box.on || !box.frequency});
		return select;
	}

	timing({title, text, switch: label, fromLabel, untilLabel, invalid, zone}) {
		if (!title) return element('li', {part: 'category', update() {}}, element('small', {}, zone));
		let stored, typing;
		const input = element('input', {part: 'switch', type: 'checkbox', role: 'switch', name: 'quiet'});
		const [from, until] = ['from', 'until'].map(name => element('input', {part: 'field', type: 'time', name}));
		const times = element('div', {className: 'times'}, element('label', {}, fromLabel, from), element('label', {}, untilLabel, until));
		const note = element('small', {className: 'blocked', role: 'alert'});
		const show = () => {
			input.checked = stored.on;
			times.hidden = !stored.on;
			if (typing || note.textContent) return;
			from.value = stored.from;
			until.value = stored.until;
		};
		const save = () => {
			clearTimeout(typing);
			typing = null;
			const valid = !input.checked || from.value && until.value && from.value !== until.value;
			note.textContent = valid ? '' : invalid;
			if (valid) this.save('timing', {quietHours: input.checked ? {from: from.value, until: until.value} : {}}, show);
		};
		input.onchange = save;
		// A time changes with each digit, and a half-typed one could release the jobs that wait.
		times.oninput = () => {
			clearTimeout(typing);
			typing = setTimeout(save, TYPING_MS);
		};
		times.addEventListener('focusout', event => typing && !times.contains(event.relatedTarget) && save());
		const update = timing => {
			stored = timing;
			show();
		};
		return element('li', {part: 'category', update}, element('h3', {}, title), element('small', {}, text),
			element('label', {}, label, input), times, note, element('small', {className: 'zone'}, zone));
	}
}

class Inbox extends HTMLElement {
	static observedAttributes = ['token-url', 'lang'];
	#getToken; #session; #renewal; #retry; #connection;
	#failures = 0;

	constructor() {
		super();
		this.attachShadow({mode: 'open'}).adoptedStyleSheets = [sheet];
		this.#getToken = this.getToken; // a page may have set it before this module loaded
		delete this.getToken;
	}

	get getToken() {
		return this.#getToken;
	}

	set getToken(source) {
		if (source === this.#getToken) return;
		this.#getToken = source;
		this.#ask(); // a framework may set a new function on every render
	}

	connectedCallback() {
		// Another page may have signed out or changed the user.
		const {signal} = this.#connection = new AbortController(), check = () => document.hidden || this.#renew();
		document.addEventListener('visibilitychange', check, {signal});
		for (const type of ['focus', 'online']) addEventListener(type, check, {signal});
		addEventListener('pageshow', event => event.persisted && this.refresh(), {signal});
		this.refresh();
	}

	disconnectedCallback() {
		this.#connection.abort();
		this.refresh();
	}

	attributeChangedCallback(name, before, after) {
		if (before !== after) this.refresh();
	}

	// refresh clears the element, and asks the token source who is signed in.
	refresh() {
		this.#end();
		this.#ask();
	}

	#ask() {
		clearTimeout(this.#retry);
		this.#renewal = null;
		if (this.isConnected) this.#renew();
	}

	// Concurrent callers share one renewal. If another replaces it, its result is ignored.
	// A failure ends the session, because it may mean that the user has signed out or was erased.
	#renew() {
		const current = () => this.#renewal === renewal;
		const renewal = this.#renewal ??= Promise.resolve()
			.then(() => current() && this.#token())
			.then(token => current() ? this.#use(token) : this.#renewal)
			.catch(error => current() ? this.#restart(error) : this.#renewal)
			.finally(() => current() && (this.#renewal = null));
		return renewal;
	}

	async #token() {
		const url = this.getAttribute('token-url');
		const token = await new Promise((resolve, reject) => {
			setTimeout(reject, REQUEST_MS, new Error('the token source timed out'));
			Promise.resolve(this.#getToken ? this.#getToken() : url && fetchToken(url)).then(resolve, reject);
		});
		if (token && !/^[\w-]{23,400}$/.test(token)) throw new Error("the token source must return a user's token, or null");
		return token || null;
	}

	#use(token) {
		if (userOf(token) !== this.#session?.user) this.#end();
		if (this.#session) this.#session.token = token;
		else if (token) this.#begin(token);
	}

	async #begin(token) {
		const session = this.#session = new Session(token, () => this.#renew(), error => this.#restart(error));
		const {lang} = this.closest('[lang]') ?? document.documentElement;
		const path = `inbox/view?${new URLSearchParams({lang})}`;
		try {
			new View(this.shadowRoot, session, path, await session.call(path));
			this.#failures = 0;
		} catch (error) {
			if (!session.signal.aborted) this.#restart(error);
		}
	}

	#restart(error) {
		warn(error);
		this.#end();
		clearTimeout(this.#retry);
		this.#retry = setTimeout(() => this.#renew(), backoff(this.#failures++));
	}

	#end() {
		this.#session?.abort();
		this.#session = null;
		this.shadowRoot.replaceChildren();
	}
}

if (!customElements.get('notifyq-inbox')) customElements.define('notifyq-inbox', Inbox);
