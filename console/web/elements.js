// What pages are made of. Strings only ever become text nodes.

// A writer that hangs never answers, while the same address soon leads to the next one.
const TIMEOUT_MS = 40_000;
const MAY_TAKE_LONG = ['failover', 'snapshot', 'clone', 'backups', 'create_branch', 'reset_branch', 'drop_branch'];

export async function ask(question, members = {}) {
  const response = await fetch('/api', {
    method: 'POST',
    headers: { 'Content-Type': 'application/json', Authorization: `Bearer ${sessionStorage.ticket}` },
    body: JSON.stringify({ ...members, ask: question }),
    signal: MAY_TAKE_LONG.includes(question) ? null : AbortSignal.timeout(TIMEOUT_MS),
  }).catch(() => Promise.reject(new Error('This instance does not answer.')));
  if (response.ok) return response.json();
  throw Object.assign(new Error(await response.text()), { status: response.status });
}

// An outcome that is neither a success nor a failure.
export const doubt = message => Object.assign(new Error(message), { tone: 'warn' });

// For requests that change something. Asking first tells a server that is down from an answer that is lost.
export async function perform(question, members, ifCutOff = 'The answer was lost, so it is not known whether this was done.') {
  await ask('about').catch(error => Promise.reject(new Error(`Nothing was done: ${error.message}`)));
  return ask(question, members).catch(error => Promise.reject(error.status ? error : doubt(ifCutOff)));
}

const lastAnswers = new Map();

// For expensive questions: the last answer is used again while it is fresh.
export async function askSeldom(fresh_s, question, members) {
  const [key, last] = [JSON.stringify([sessionStorage.ticket, members]), lastAnswers.get(question)];
  if (key === last?.key && Date.now() < last.at_ms + fresh_s * 1000) return last.answer;
  const answer = await ask(question, members);
  lastAnswers.set(question, { key, answer, at_ms: Date.now() });
  return answer;
}

export function element(tagAndClasses, properties, ...children) {
  const [tag, ...classes] = tagAndClasses.split('.');
  const node = Object.assign(document.createElement(tag), { className: classes.join(' ') }, properties);
  node.append(...children.flat().filter(child => child != null && child !== false));
  return node;
}

// Identifies a node across redraws, by its section, its row, and its name or text.
function placeOf(node) {
  const name = node.matches('section') ? '' : node.id || node.ariaLabel || node.textContent;
  return JSON.stringify([node.tagName, node.closest('section')?.querySelector('h2').textContent, node.closest('tr')?.key, name]);
}

// Replaces the children of `parent`. Scroll positions, the focus and what is being typed pass on to the new nodes.
export function redraw(parent, nodes) {
  const places = () => [...parent.querySelectorAll('section, code, a, button, input, select')];
  const focused = document.activeElement;
  const kept = new Map(places().filter(node => node === focused || node.scrollTop || node.scrollLeft)
    .map(node => [placeOf(node), { old: node, left: node.scrollLeft, top: node.scrollTop }]));
  parent.replaceChildren(...nodes);
  for (const node of kept.size ? places() : []) {
    const { old, left, top } = kept.get(placeOf(node)) ?? {};
    if (old) node.scrollTo(left, top);
    if (old !== focused) continue;
    node.focus({ preventScroll: true });
    if (!node.matches('input')) continue;
    node.value = old.value;
    node.setSelectionRange(old.selectionStart, old.selectionEnd, old.selectionDirection);
  }
}

export const code = text => element('code', {}, text);
export const chip = (tone, text, title = '') => element(`span.chip.${tone}`, { title }, text);
export const button = (text, onclick) => element('button', { type: 'button', onclick }, text);
export const empty = text => element('p.empty', {}, text);
export const notice = (text, tone = '') => element(`p.notice.${tone}`, {}, text);
export const counted = (count, noun) => `${count} ${noun}${count === 1 ? '' : 's'}`;
export const formatted = async query => element('pre.statement', {}, await ask('format', { query }).catch(() => query));

// A row of buttons of which one is pressed. `options` maps their texts to values.
export function choices(ariaLabel, options, chosen, choose) {
  return element('div.choices', { role: 'group', ariaLabel }, Object.entries(options).map(([text, value]) =>
    Object.assign(button(text, () => choose(value)), { ariaPressed: value === chosen })));
}

export function tile(href, title, tone, value, note) {
  return element(`a.tile.${tone}`, { href, id: title }, element('small', {}, title), element('strong', {}, value), element('small', {}, note));
}

export function section(title, content, ...controls) {
  return element('section', {}, element('div.heading', {}, element('h2', {}, title), controls), content);
}

export const forbidden = title => [section(title, empty('This page is for members of pg_monitor.'))];

// Marks a column that is aligned to the right.
export const numeric = show => Object.assign(show, { className: 'numeric' });

// Marks a column whose heading is a button that sorts by it, highest first.
export const sortable = (show, isSorted, sort) => Object.assign(show, { isSorted, sort });

// `columns` maps each heading to what it shows of a row. Rows that scroll or have buttons need `keyOf` to tell them apart.
export function table(rows, ifNone, columns, keyOf) {
  if (!rows.length) return empty(ifNone);
  const head = Object.entries(columns).map(([heading, { className = '', isSorted, sort }]) =>
    element('th', { className, ariaSort: isSorted ? 'descending' : null }, sort ? button(heading, sort) : heading));
  const cells = row => Object.values(columns).map(show => element('td', { className: show.className ?? '' }, show(row)));
  return element('table.rows', {}, element('tr', {}, head), rows.map(row => element('tr', { key: keyOf?.(row) }, cells(row))));
}

// Shows `content`. With `act`, asks first: it runs on confirmation and returns what to tell the user, or throws it.
export function dialog(title, content, act) {
  const outcome = element('p.notice', { role: 'status' });
  const confirm = act && element('button.primary', {}, 'Confirm');
  async function onsubmit(event) {
    event.preventDefault();
    confirm.disabled = true;
    const tell = (tone, textContent) => Object.assign(outcome, { className: `notice ${tone}`, textContent });
    tell('', 'Working…');
    try {
      tell('good', await act(Object.fromEntries(new FormData(event.target))));
      confirm.remove();
    } catch (error) {
      tell(error.tone ?? 'bad', error.message);
      if (error.tone) confirm.remove();
      else confirm.disabled = false;
    }
  }
  const buttons = element('div', {}, button('Close', () => box.close()), confirm);
  const form = element('form', { onsubmit }, element('h2', {}, title), content, outcome, buttons);
  const box = document.body.appendChild(element('dialog', { onclose: () => box.remove() }, form));
  box.showModal();
}
