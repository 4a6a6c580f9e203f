// What pages are made of. Strings only ever become text nodes.

// A writer that hangs never answers, while the same address soon leads to the next one.
const TIMEOUT_MS = 40_000;
const MAY_TAKE_LONG = ['failover', 'snapshot', 'clone', 'backups'];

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

export const code = text => element('code', {}, text);
export const chip = (tone, text, title = '') => element(`span.chip.${tone}`, { title }, text);
export const button = (text, onclick) => element('button', { type: 'button', onclick }, text);
export const empty = text => element('p.empty', {}, text);
export const counted = (count, noun) => `${count} ${noun}${count === 1 ? '' : 's'}`;
export const formatted = async query => element('pre.statement', {}, await ask('format', { query }).catch(() => query));

// A row of buttons of which one is pressed. `options` maps their texts to values.
export function choices(ariaLabel, options, chosen, choose) {
  return element('div.choices', { role: 'group', ariaLabel }, Object.entries(options).map(([text, value]) =>
    Object.assign(button(text, () => choose(value)), { ariaPressed: value === chosen })));
}

export function tile(href, title, tone, value, note) {
  return element(`a.tile.${tone}`, { href }, element('small', {}, title), element('strong', {}, value), element('small', {}, note));
}

export function section(title, content, ...controls) {
  return element('section', {}, element('div.heading', {}, element('h2', {}, title), controls), content);
}

// Marks a column that is aligned to the right.
export const numeric = show => Object.assign(show, { className: 'numeric' });

// Marks a column whose heading is a button that sorts by it, highest first.
export const sortable = (show, isSorted, sort) => Object.assign(show, { isSorted, sort });

// `columns` maps each heading to what it shows of a row.
export function table(rows, ifNone, columns) {
  if (!rows.length) return empty(ifNone);
  const head = Object.entries(columns).map(([heading, { className = '', isSorted, sort }]) =>
    element('th', { className, ariaSort: isSorted ? 'descending' : null }, sort ? button(heading, sort) : heading));
  const cells = row => Object.values(columns).map(show => element('td', { className: show.className ?? '' }, show(row)));
  return element('table.rows', {}, element('tr', {}, head), rows.map(row => element('tr', {}, cells(row))));
}

// Shows `content`. With `act`, asks first: it runs on confirmation and returns what to tell the user.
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
      tell('bad', error.message);
      confirm.disabled = false;
    }
  }
  const buttons = element('div', {}, button('Close', () => box.close()), confirm);
  const form = element('form', { onsubmit }, element('h2', {}, title), content, outcome, buttons);
  const box = document.body.appendChild(element('dialog', { onclose: () => box.remove() }, form));
  box.showModal();
}
