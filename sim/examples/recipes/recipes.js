// Node's consul package holds a lock (`lock`) or follows a key (`watch`).
const consul = require('consul')({
  host: process.env.MUSTER_SIM_HOST,
  port: process.env.MUSTER_SIM_HTTP_PORT,
});

function lock() {
  const held = consul.lock({ key: 'jobs/report' });
  held.on('acquire', () => console.log('acquired'));
  held.on('error', (err) => console.error(err.message));
  held.on('end', () => {
    console.log('ended');
    process.exitCode = 1;
  });
  held.acquire();
}

function watch() {
  const key = consul.watch({ method: consul.kv.get, options: { key: 'config/greeting' } });
  key.on('change', (entry) => console.log(entry && entry.Value));
  key.on('error', (err) => console.error(err.message));
}

({ lock, watch })[process.argv[2]]();
