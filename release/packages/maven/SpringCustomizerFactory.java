package io.pyralog;

import java.util.List;
import org.springframework.context.ConfigurableApplicationContext;
import org.springframework.core.env.MapPropertySource;
import org.springframework.test.context.ContextConfigurationAttributes;
import org.springframework.test.context.ContextCustomizer;
import org.springframework.test.context.ContextCustomizerFactory;
import org.springframework.test.context.MergedContextConfiguration;
import org.springframework.util.ClassUtils;

/** Points a test's application context at its cluster. Spring finds this class in spring.factories. */
final class SpringCustomizerFactory implements ContextCustomizerFactory {
  @Override
  public ContextCustomizer createContextCustomizer(
      Class<?> type, List<ContextConfigurationAttributes> attributes) {
    boolean hasJupiter = ClassUtils.isPresent("org.junit.jupiter.api.Test", type.getClassLoader());
    if (!hasJupiter || !SharedClusters.hasExtension(type)) return null;
    return new Customizer(SharedClusters.argsOf(type).orElse(List.of()));
  }

  /** Part of the key of Spring's context cache, so a context is never reused with another cluster. */
  private static final class Customizer implements ContextCustomizer {
    private final List<String> args;

    Customizer(List<String> args) {
      this.args = args;
    }

    @Override
    public void customizeContext(
        ConfigurableApplicationContext context, MergedContextConfiguration configuration) {
      Pyralog cluster = SharedClusters.get(args);
      cluster.setUp();
      MapPropertySource source = new MapPropertySource("pyralog", cluster.properties("spring", ""));
      context.getEnvironment().getPropertySources().addFirst(source);
      // Spring does not close a singleton that is registered this way.
      context.getBeanFactory().registerSingleton("pyralog", cluster);
    }

    @Override
    public boolean equals(Object other) {
      return other instanceof Customizer && args.equals(((Customizer) other).args);
    }

    @Override
    public int hashCode() {
      return args.hashCode();
    }
  }
}
