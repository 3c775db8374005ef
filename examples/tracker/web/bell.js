const [bell, count, items, readAll] = ['bell', 'count', 'items', 'read-all'].map(id => document.getElementById(id));
let token, upTo, newestId;

async function request(url, options) {
	const response = await fetch(url, options);
	if (!response.ok) throw new Error(`${url}: ${response.status}`);
	return response;
}

const get = path => request(`/me/${path}`, {headers: {Authorization: `Bearer ${token}`}});

// keepalive lets the request finish when a link leaves the page.
const mark = (state, selection) => request('/me/inbox/mark', {
	method: 'POST', keepalive: true, body: JSON.stringify({state, ...selection}),
	headers: {Authorization: `Bearer ${token}`, 'Content-Type': 'application/json'},
});

function row(item) {
	const link = document.createElement('a'), li = document.createElement('li');
	link.textContent = item.title; // never innerHTML: users wrote this text
	link.href = item.url;
	link.classList.toggle('unread', !item.read);
	link.onclick = () => { bell.open = false; mark('read', {ids: [item.id]}); };
	li.append(link);
	return li;
}

async function showItems() {
	if (!bell.open || !token) return;
	const page = await (await get('inbox')).json();
	items.replaceChildren(...page.items.map(row));
	upTo = page.upTo;
	if (page.unseen) await mark('seen', {upTo});
}

function showCounts(inbox) {
	count.textContent = `${inbox.unread < 100 ? inbox.unread : '99+'} unread`;
	bell.classList.toggle('unseen', inbox.unseen > 0);
	if (newestId !== inbox.newestId) showItems();
	newestId = inbox.newestId;
}

// EventSource cannot send a bearer token, so this reads the events with fetch.
async function listen() {
	token = await (await request('/token', {method: 'POST'})).text();
	const reader = (await get('stream')).body.pipeThrough(new TextDecoderStream()).getReader();
	for (let rest = '', chunk; !(chunk = await reader.read()).done;) {
		const lines = (rest + chunk.value).split('\n');
		rest = lines.pop();
		for (const line of lines) if (line.startsWith('data: ')) showCounts(JSON.parse(line.slice(6)));
	}
}

bell.ontoggle = showItems;
readAll.onclick = () => mark('read', {upTo}).then(showItems);

// A stream ends when its token expires or the connection breaks.
const connect = () => listen().catch(console.debug).then(() => setTimeout(connect, 3000));
connect();
