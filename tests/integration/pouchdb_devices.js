// Two PouchDB devices that synchronise with a cluster: node pouchdb_devices.js PORT...
// Each line of input is a command, and is answered with the statuses that the devices have seen.
const PouchDB = require('pouchdb').plugin(require('pouchdb-adapter-memory'));
const {setTimeout: sleep} = require('timers/promises');

const ports = process.argv.slice(2);
const statuses = new Set();
const devices = ['phone', 'laptop'].map(name => new PouchDB(name, {adapter: 'memory'}));
let written = 0;
let syncs = [];

// Like a proxy in front of the members, this moves on to the next one after a failure.
const hub = turn => new PouchDB('http://127.0.0.1/notes', {
  skip_setup: true,
  async fetch(url, options) {
    const address = Object.assign(new URL(url), {port: ports[turn % ports.length]});
    const response = await PouchDB.fetch(address.href, options).catch(error => {
      turn++;
      throw error;
    });
    statuses.add(response.status);
    turn += response.status === 503;
    return response;
  },
});

const commands = {
  async start() {
    syncs.forEach(sync => sync.cancel());
    const options = {live: true, retry: true, batch_size: 10, back_off_function: () => 200};
    syncs = devices.map((device, turn) => device.sync(hub(turn), options).on('error', error => {
      console.error(error);
      process.exit(1);
    }));
  },
  async write() {
    for (const device of devices) {
      await device.bulkDocs(Array.from({length: 20}, () => ({_id: `note${written++}`})));
    }
  },
  async agree() {
    for (const device of devices) while ((await device.info()).doc_count < written) await sleep(100);
  },
};

(async () => {
  for await (const line of require('readline').createInterface({input: process.stdin})) {
    await commands[line]();
    console.log(JSON.stringify([...statuses]));
  }
  process.exit(0);
})();
