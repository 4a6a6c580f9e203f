// What the user has chosen to see. It is kept only in the URL, so that a reload or a link shows the same.

export const chosen = name => new URLSearchParams(location.search).get(name);

// The choice if it is one of `values`, or else `usual`.
export const chosenOf = (name, values, usual) => values.find(value => `${value}` === chosen(name)) ?? usual;

// An empty value removes a choice.
export function choose(values) {
  const url = new URL(location);
  for (const [name, value] of Object.entries(values)) {
    if (value) url.searchParams.set(name, value);
    else url.searchParams.delete(name);
  }
  history.replaceState(null, '', url);
}
