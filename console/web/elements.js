// What pages are made of. Strings only ever become text nodes.

export async function ask(question, members = {}) {
  const response = await fetch('/api', {
    method: 'POST',
    headers: { 'Content-Type': 'application/json', Authorization: `Bearer ${sessionStorage.ticket}` },
    body: JSON.stringify({ ...members, ask: question }),
  }).catch(() => Promise.reject(new Error('This instance does not answer.')));
  if (response.ok) return response.json();
  throw Object.assign(new Error(await response.text()), { status: response.status });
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

export function tile(href, title, tone, value, note) {
  return element(`a.tile.${tone}`, { href }, element('small', {}, title), element('strong', {}, value), element('small', {}, note));
}

export function section(title, content, ...controls) {
  return element('section', {}, element('div.heading', {}, element('h2', {}, title), controls), content);
}

// `columns` maps each heading to what it shows of a row.
export function table(rows, ifNone, columns) {
  if (!rows.length) return empty(ifNone);
  const line = (tag, cells) => element('tr', {}, cells.map(cell => element(tag, {}, cell)));
  const cells = row => Object.values(columns).map(show => show(row));
  return element('table.rows', {}, line('th', Object.keys(columns)), rows.map(row => line('td', cells(row))));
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
