// Adapts the node's messages to a screen. Nothing but the displayed text depends on these patterns.

/** Any other first word may be a name, such as that of a topic, whose case must stay. */
const firstWords =
  /^(an?|all|the|th(is|at|ese|ere)|host|line|no(ne)?|only|some|every|too|invalid|unknown|cannot|authentication|records|dead letters|members?|consumers|replicas|nodes?|machine|partitions?|topic|group|queue|user|schema|subject|offset|retention) /;

/** Advice for a program that calls the API. */
const apiAdvice =
  /\b(GET|POST|PUT|PATCH|DELETE) \/|See \/docs|Authorization header|Idempotency-Key|^Correct the request/;

export function sentence(text: string): string {
  return firstWords.test(text) ? text.charAt(0).toUpperCase() + text.slice(1) : text;
}

export function inWordsOfConsole(detail: string): string {
  const [first = "", ...rest] = detail.split(/(?<=\.) (?=[A-Z])/);
  const reason = first.replace(
    /^"(?:\w+\.)*(\w+)" in the (body|query|path) /,
    (_, name: string) => {
      return `the ${name.replace(/[A-Z]/g, (letter) => ` ${letter.toLowerCase()}`)} `;
    },
  );
  return [sentence(reason), ...rest.filter((each) => !apiAdvice.test(each))].join(" ");
}
